//! The oldest data that must open. `fixtures/README.md` describes it.

use std::path::Path;
use std::process::Command;

/// Creates the directories `crashed`, `recovered`, `no-checkpoint` and `backup` in `root`.
pub fn unpack_oldest_data(root: &Path) {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/data-38a0b2be.tar.gz");
    let status = Command::new("tar").args(["-xmzf", archive]).current_dir(root).status().expect("tar is installed");
    assert!(status.success(), "cannot unpack {archive}");
}
