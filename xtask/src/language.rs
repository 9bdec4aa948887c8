//! Rule: comments, messages and documents use plain technical English.
//!
//! The list holds only phrases that always have a plainer form. Words such as "stands" or "nobody" need a reviewer.
//! To quote a phrase, put it in backticks. A phrase that continues on the next line is not detected.

#[cfg(test)]
mod tests;

use crate::finding::Finding;
use crate::tree::Tree;

/// Each phrase in lower case, and what to write instead.
const IDIOMS: [(&str, &str); 17] = [
    ("is no number", "\"is not a number\""),
    ("there is no such", "\"x does not exist\""),
    ("whoever", "the role: client, caller"),
    ("who waits", "the role: waiting request"),
    ("for ever", "\"permanently\" or \"indefinitely\""),
    ("be told any more", "\"is no longer available\""),
    ("stands still", "\"is stalled\""),
    ("leaps", "\"skips to the latest position\""),
    ("anew", "\"again\""),
    ("mend", "\"fix\""),
    ("door", "\"listener\", \"protocol\" or \"shard handle\""),
    ("doors", "\"listeners\" or \"protocols\""),
    ("house rule", "\"style rule\""),
    ("house rules", "\"style rules\""),
    ("manners", "\"style\""),
    ("dice", "\"rng\" or \"randomness\""),
    ("untold", "\"unchanged\" or \"unreported\""),
];
/// These files must contain the phrases.
const EXEMPT: [&str; 2] = ["xtask/src/language.rs", "xtask/src/language/tests.rs"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.files.iter().filter(|(path, _)| !EXEMPT.contains(&path.as_str())) {
        let text = text.to_ascii_lowercase();
        for (idiom, advice) in IDIOMS.into_iter().filter(|(idiom, _)| text.contains(idiom)) {
            for (index, line) in text.lines().enumerate() {
                if line.split('`').step_by(2).any(|unquoted| has_phrase(unquoted, idiom)) {
                    findings.push(Finding::new(path, index + 1, format!("instead of {idiom:?}, write {advice}")));
                }
            }
        }
    }
    findings
}

/// Whether `phrase` occurs as whole words. An underscore separates words, so names are checked too.
fn has_phrase(text: &str, phrase: &str) -> bool {
    text.match_indices(phrase).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric) && !text[at + phrase.len()..].starts_with(char::is_alphanumeric)
    })
}
