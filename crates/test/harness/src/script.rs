//! Script tests. Each line is an event, and the indented lines after it are its expected output. Empty lines and lines
//! starting with `#` are ignored.
//!
//! `UPDATE_SCRIPTS=1` regenerates the indented lines. Review them before committing.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Runs every script in the folder and compares the output. `stage` creates one `perform` function per script, which
/// returns the output lines of each event.
///
/// # Panics
/// If there are no scripts, or if any output differs. The message shows the first difference in each script.
pub fn check<Perform: FnMut(&str) -> Vec<String>>(folder: &Path, stage: impl FnMut() -> Perform) {
    check_or_update(folder, std::env::var_os("UPDATE_SCRIPTS").is_some(), stage);
}

fn check_or_update<Perform: FnMut(&str) -> Vec<String>>(
    folder: &Path,
    updates: bool,
    mut stage: impl FnMut() -> Perform,
) {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a folder is listed to its end").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} has no scripts", folder.display());
    let mut wrong = Vec::new();
    for path in paths {
        let written = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let happened = perform_all(&written, stage());
        if happened == written {
            continue;
        }
        if updates {
            fs::write(&path, happened).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        } else {
            wrong.push(format!("{}\n{}", path.display(), first_difference(&written, &happened)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// The script with its indented lines replaced by the actual output.
fn perform_all(script: &str, mut perform: impl FnMut(&str) -> Vec<String>) -> String {
    let mut out = String::new();
    for line in script.lines() {
        if line.starts_with("  ") {
            continue;
        }
        writeln!(out, "{line}").expect("a text takes what is written to it");
        if !line.is_empty() && !line.starts_with('#') {
            for happened in perform(line) {
                writeln!(out, "  {happened}").expect("a text takes what is written to it");
            }
        }
    }
    out
}

fn first_difference(written: &str, happened: &str) -> String {
    let mut written = written.lines();
    let mut happened = happened.lines();
    let mut number = 0;
    loop {
        number += 1;
        match (written.next(), happened.next()) {
            (None, None) => return "only the end of the last line differs".to_owned(),
            (left, right) if left == right => {}
            (left, right) => return format!("line {number}\n  written:  {left:?}\n  happened: {right:?}"),
        }
    }
}

#[cfg(test)]
mod tests;
