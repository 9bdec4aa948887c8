//! Rule: a source file starts with its purpose, does one job, and has its tests in a separate file.

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::Tree;

/// A file with more lines usually does more than one job. Comments do not count, so that explaining the code never forces
/// a split.
const LINES_MAX: usize = 600;
/// Words that do not describe the purpose of a file.
const VAGUE_WORDS: [&str; 9] = ["util", "utils", "helper", "helpers", "common", "misc", "manager", "managers", "impls"];
/// Marks a test that only `cargo xtask suite rust` runs.
const LONG_TIER: &str = "#[ignore = \"long tier: ";
/// Calls that are not allowed in production code, with advice.
const UNFINISHED: [(&str, &str); 5] = [
    (".unwrap()", "say why it can't fail with `expect`, or pass the error on"),
    (".unwrap_err()", "say why it can't fail with `expect_err`, or match"),
    ("todo!", "finish it, or leave it out"),
    ("unimplemented!", "finish it, or leave it out"),
    ("dbg!", "remove it"),
];

pub fn check(tree: &Tree) -> Vec<Finding> {
    tree.sources().flat_map(|(path, text)| check_source(path, text)).collect()
}

/// Tests, benches and the crates that are made for tests.
pub fn is_test(path: &str) -> bool {
    let mut folders: Vec<&str> = path.split('/').collect();
    let file = folders.pop();
    file == Some("tests.rs")
        || folders.iter().any(|folder| matches!(*folder, "tests" | "benches"))
        || path.starts_with("crates/test/")
}

/// Whether this line of Rust has only a comment.
pub fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

fn check_source(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut say = |line: usize, message: String| findings.push(Finding::new(path, line, message));
    let file = path.rsplit('/').next().unwrap_or(path);

    if !matches!(file, "tests.rs" | "build.rs") && !text.starts_with("//!") {
        say(1, "the file must open with `//!`: its purpose and its invariants".to_owned());
    }
    let lines = text.lines().filter(|line| !is_comment(line)).count();
    if lines > LINES_MAX && !is_test(path) {
        say(0, format!("{lines} lines without comments, but the limit is {LINES_MAX}; split the file"));
    }
    for part in path.split('/') {
        let words = part.strip_suffix(".rs").unwrap_or(part).split(['_', '-']);
        for word in words.filter(|word| VAGUE_WORDS.contains(word)) {
            say(0, format!("the name {part} contains the vague word {word:?}; name it after its purpose"));
        }
    }

    let code = Code::of(text);
    let mut is_test_next = false;
    for ((number, line), with_literals) in code.lines().zip(text.lines()) {
        for (word, advice) in UNFINISHED {
            if line.contains(word) && !is_test(path) {
                say(number, format!("`{word}` outside tests: {advice}"));
            }
        }
        if line.trim_start().starts_with("#[ignore") && !with_literals.contains(LONG_TIER) {
            say(number, format!("tests must not be ignored; fix this one, or mark it {LONG_TIER}REASON\"]"));
        }
        let inline_module = line.trim_start().starts_with("mod ") && line.trim_end().ends_with('{');
        if is_test_next && inline_module && !is_test(path) {
            say(number, "move the tests to a separate file, <this file>/tests.rs".to_owned());
        }
        if !line.trim().is_empty() {
            is_test_next = line.trim() == "#[cfg(test)]";
        }
    }
    findings
}
