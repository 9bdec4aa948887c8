//! Finds out which requirements this machine lacks. Cargo repeats this when a program is installed or removed.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=CI");
    probe("POSTGRES", has_postgres, "needs PostgreSQL: install Debian's package, or set DAYBOOK_POSTGRES");
    probe("S3", || has_program("weed") && has_program("curl"), "needs weed (SeaweedFS) and curl in PATH");
    probe("MOUNT", can_mount, "needs to mount a tmpfs under `unshare -rm`");
}

fn probe(name: &str, is_available: fn() -> bool, reason: &str) {
    let runs = env::var_os("CI").is_some() || is_available();
    println!("cargo::rustc-env=IGNORE_{name}={}", if runs { "" } else { reason });
}

fn has_postgres() -> bool {
    println!("cargo::rerun-if-env-changed=DAYBOOK_POSTGRES");
    let versions = Path::new("/usr/lib/postgresql").read_dir().into_iter().flatten().flatten();
    let programs = versions.map(|version| version.path().join("bin/postgres"));
    env::var_os("DAYBOOK_POSTGRES").is_some() || any_exists(programs, &["/var/lib/dpkg/status".into()])
}

fn can_mount() -> bool {
    let mut mount = Command::new("unshare");
    mount.args(["-rm", "mount", "-t", "tmpfs", "tmpfs"]).arg(env::temp_dir());
    has_program("unshare") && has_program("mount") && mount.output().is_ok_and(|output| output.status.success())
}

fn has_program(name: &str) -> bool {
    println!("cargo::rerun-if-env-changed=PATH");
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs: Vec<PathBuf> = env::split_paths(&path).filter(|dir| dir.is_absolute()).collect();
    any_exists(dirs.iter().map(|dir| dir.join(name)), &dirs)
}

/// Watches the file that exists, or else the paths that its installation would change. A missing path is never
/// watched, because Cargo would then compile the tests again in every build.
fn any_exists(mut files: impl Iterator<Item = PathBuf>, changed_by_installation: &[PathBuf]) -> bool {
    let found = files.find(|file| file.exists());
    let watched = if found.is_some() { found.as_slice() } else { changed_by_installation };
    for path in watched.iter().filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    found.is_some()
}
