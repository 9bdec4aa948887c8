//! Small text files that are replaced atomically and survive damage. They are used directly through the file system,
//! and not through the trait `Disk`.
//!
//! Each is stored twice. Its first line has a revision and a checksum, and the intact copy with the higher revision counts.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

const HEAD: &str = "# Written by daybook. Don't edit. Revision ";

/// Keeps a repair from undoing a concurrent write.
static WRITING: Mutex<()> = Mutex::new(());

/// Replaces the TOML file `path` in `dir` atomically and durably. `mode` gives its permissions before the umask.
pub fn write_durably(dir: &Path, path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let _writing = WRITING.lock();
    write_copies(dir, path, text, mode)
}

/// The text last written. Fails with `NotFound` if there is no copy, and with `InvalidData` if none is intact.
pub fn read_durable(path: &Path) -> io::Result<String> {
    if let Some((_, text)) = newest(path) {
        return Ok(text);
    }

    let [_, copy] = durable_copies(path);
    match fs::read_to_string(path) {
        Err(error) if error.kind() != ErrorKind::NotFound || !copy.exists() => Err(error),
        _ => Err(io::Error::new(
            ErrorKind::InvalidData,
            "it is damaged, and so is its copy; restore a backup, or join the cluster again with an empty directory",
        )),
    }
}

/// Writes the file again unless both copies are intact and equal. Returns whether it did.
pub fn repair_durable(dir: &Path, path: &Path) -> io::Result<bool> {
    let _writing = WRITING.lock();
    let [first, second] = durable_copies(path);
    if read_copy(&first).is_some_and(|intact| Some(intact) == read_copy(&second)) {
        return Ok(false);
    }

    let mode = fs::metadata(first).or_else(|_| fs::metadata(second))?.mode();
    write_copies(dir, path, &read_durable(path)?, mode).map(|()| true)
}

/// The two files in which `path` is stored.
pub fn durable_copies(path: &Path) -> [PathBuf; 2] {
    [path.to_owned(), path.with_added_extension("copy")]
}

fn write_copies(dir: &Path, path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let revision = newest(path).map_or(1, |(revision, _)| revision.saturating_add(1));
    let temporary = path.with_added_extension("new");

    for copy in durable_copies(path) {
        let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        file.write_all(encode(revision, text).as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, copy)?;
    }
    File::open(dir)?.sync_all()
}

fn newest(path: &Path) -> Option<(u64, String)> {
    durable_copies(path).iter().filter_map(|copy| read_copy(copy)).max()
}

/// The revision and the text, if the file is intact.
fn read_copy(path: &Path) -> Option<(u64, String)> {
    let stored = fs::read_to_string(path).ok()?;
    let (head, text) = stored.strip_prefix(HEAD)?.split_once('\n')?;
    let revision = head.split_once(',')?.0.parse().ok()?;
    (stored == encode(revision, text)).then(|| (revision, text.to_owned()))
}

fn encode(revision: u64, text: &str) -> String {
    let checksum = crc_fast::crc32_iscsi(format!("{revision}\n{text}").as_bytes());
    format!("{HEAD}{revision}, checksum {checksum:08x}\n{text}")
}
