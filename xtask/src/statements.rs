//! Rule: one statement a line.

#[cfg(test)]
mod tests;

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::Tree;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources() {
        let code = Code::of(text);
        let lines = Vec::from_iter(code.lines().map(|(_, line)| line));

        for (index, line) in lines.iter().enumerate() {
            if line.trim_start().starts_with("let (") && binds_tuple_literal(&lines[index..]) {
                findings.push(Finding::new(path, index + 1, "write one `let` for each value".to_owned()));
            }
        }
    }
    findings
}

/// Whether the statement at the start of `lines` has the form `let (…) = (…);`, with or without a type.
fn binds_tuple_literal(lines: &[&str]) -> bool {
    // The outline is the statement without spaces, and without what is inside its outermost parentheses.
    let mut outline = String::new();
    let mut depth = 0;
    for character in lines.iter().flat_map(|line| line.chars()).filter(|character| !character.is_whitespace()) {
        depth -= i32::from(character == ')');
        if depth == 0 {
            if character == ';' {
                break;
            }
            outline.push(character);
        }
        depth += i32::from(character == '(');
    }
    matches!(outline.as_str(), "let()=()" | "let():()=()")
}
