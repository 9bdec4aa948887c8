//! Data of earlier programs. `fixtures/README.md` describes it.

use std::path::Path;
use std::process::Command;

/// The releases whose data must open, oldest first.
pub const FIXTURES: &[&str] = &["0.3.0"];
/// The release of which only a directory that has stopped cleanly opens.
pub const MIGRATED_FIXTURE: &str = "0.2.0";

/// The tables of a fixture. Each line continues `CREATE TABLE`, and `@` stands for a prefix of names.
pub const FIXTURE_TABLES: &str = include_str!("../fixtures/tables.txt");
/// The views of a fixture. Each line is `name: query`, with `@` as in [`FIXTURE_TABLES`].
pub const FIXTURE_VIEWS: &str = include_str!("../fixtures/views.txt");

/// Creates the data directories that the version `program` wrote, in `root`.
pub fn unpack_fixture(program: &str, root: &Path) {
    let archive = format!("{}/fixtures/data-{program}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let status = Command::new("tar").args(["-xmzf", &archive]).current_dir(root).status().expect("tar is installed");
    assert!(status.success(), "cannot unpack {archive}");
}
