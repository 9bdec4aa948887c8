//! Data of earlier programs, which must open. `fixtures/README.md` describes it.

use std::path::Path;
use std::process::Command;

/// The programs that have a fixture, oldest first.
pub const FIXTURES: [&str; 2] = ["0.1.0", "0.2.0"];

/// Creates the data directories that `program`, one of [`FIXTURES`], wrote, in `root`.
pub fn unpack_fixture(program: &str, root: &Path) {
    let archive = format!("{}/fixtures/data-{program}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let status = Command::new("tar").args(["-xmzf", &archive]).current_dir(root).status().expect("tar is installed");
    assert!(status.success(), "cannot unpack {archive}");
}
