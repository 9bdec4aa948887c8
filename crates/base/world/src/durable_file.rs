//! Replaces a small text file atomically. These paths are not relative to a disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces the TOML file `path` in `dir` atomically and durably. `mode` gives its permissions before the umask.
pub fn write_durably(dir: &Path, path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}
