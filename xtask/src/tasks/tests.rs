use super::{TABLE_FILE, TASKS, compare, find};
use crate::tests::{expect, tree};

#[test]
fn the_words_after_the_name_are_arguments() {
    assert_eq!(find(&["suite", "sinks", "--long"]), Some(("tests/sinks/run", &["--long"][..])));
    assert_eq!(find(&["suite"]), None);
    assert_eq!(find(&["suite", "unknown"]), None);
}

#[test]
fn no_name_hides_another() {
    for (name, script, _) in TASKS {
        let words: Vec<&str> = name.split(' ').collect();
        assert_eq!(find(&words).map(|(found, _)| found), Some(*script));
    }
}

#[test]
fn scripts_and_rows_must_match() {
    let files = [("bench/listed", ""), ("bench/README.md", ""), ("tests/new/run", ""), ("tests/new/node.py", "")];
    let tasks = [("bench listed", "bench/listed", ""), ("bench old", "bench/old", "")];
    let found = compare(&tree(&files), &tasks);
    expect(&found, &[(TABLE_FILE, 0, "bench/old does not exist"), ("tests/new/run", 0, "add this script")]);
}
