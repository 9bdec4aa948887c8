//! Rules: one statement a line, and no results that are nested three deep.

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
            let mut report = |advice: &str| findings.push(Finding::new(path, index + 1, advice.to_owned()));
            let following = &lines[index + 1..];

            for start in statement_starts(line).filter(|start| start.starts_with("let (") || start.starts_with('(')) {
                match outline(start, following).as_str() {
                    "let()=()" | "let():()=()" => report("write one `let` for each value"),
                    "()=()" => report("write one assignment for each value"),
                    _ => {}
                }
            }
            if line.contains("Result<") && nests_three_results(line) {
                report("name the outcomes in an enum, instead of nesting three results");
            }
        }
    }
    findings
}

/// The rest of `line` from each point at which a statement can begin: its start, a match arm, or the body of a closure.
fn statement_starts(line: &str) -> impl Iterator<Item = &str> {
    let markers = line.match_indices("=> ").chain(line.match_indices("| "));
    markers.map(move |(at, marker)| &line[at + marker.len()..]).chain([line.trim_start()])
}

/// The statement that begins with `start`, without spaces, and without what is inside its outermost parentheses.
fn outline(start: &str, following: &[&str]) -> String {
    let characters = start.chars().chain(following.iter().flat_map(|line| line.chars()));
    let mut outline = String::new();
    let mut depth = 0;
    for character in characters.filter(|character| !character.is_whitespace()) {
        if depth == 0 && matches!(character, ';' | ',' | ')' | '}') {
            break;
        }
        depth -= i32::from(character == ')');
        if depth == 0 {
            outline.push(character);
        }
        depth += i32::from(character == '(');
    }
    outline
}

/// Whether `line` has a result of a result of a result. Each can have a path, as `io::Result` does.
fn nests_three_results(line: &str) -> bool {
    let is_result = |name: &str| name.rsplit("::").next() == Some("Result") && !name.contains(' ');
    let parts = Vec::from_iter(line.split('<'));
    parts.windows(3).any(|names| names[0].ends_with("Result") && is_result(names[1]) && is_result(names[2]))
}
