use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tempfile::TempDir;

use super::check_or_update;

/// A stage that counts its events and repeats them.
fn stage() -> impl FnMut(&str) -> Vec<String> {
    let mut events = 0;
    move |line| {
        events += 1;
        line.split(' ').map(|word| format!("{events}: {word}")).collect()
    }
}

fn script(text: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.txt"), text).unwrap();
    folder
}

fn complaint(folder: &TempDir) -> String {
    let check = AssertUnwindSafe(|| check_or_update(folder.path(), false, stage));
    *catch_unwind(check).unwrap_err().downcast::<String>().unwrap()
}

#[test]
fn a_matching_script_passes() {
    check_or_update(script("# A word.\n\none two\n  1: one\n  1: two\nthree\n  2: three\n").path(), false, stage);
}

#[test]
fn a_mismatch_is_detected() {
    let wrong = complaint(&script("one two\n  1: one\n  1: three\n"));
    assert!(wrong.ends_with("line 3\n  written:  Some(\"  1: three\")\n  happened: Some(\"  1: two\")"), "{wrong}");
    assert!(complaint(&script("one\n")).contains("line 2"));
    assert!(complaint(&script("one\n  1: one")).ends_with("only the end of the last line differs"));
    assert!(complaint(&tempfile::tempdir().unwrap()).ends_with("has no scripts"));
}

#[test]
fn scripts_are_updated_on_request() {
    let folder = script("# A word.\none\n  nothing\n");
    check_or_update(folder.path(), true, stage);
    assert_eq!(fs::read_to_string(folder.path().join("a.txt")).unwrap(), "# A word.\none\n  1: one\n");
}
