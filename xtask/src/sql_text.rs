//! Rule: only parsers tokenize SQL text, change it, or parse a text that `format!` has built.
//!
//! Code that searches or edits the text of a statement is easily wrong for quoted names, comments and renamed objects. So
//! other code reads the typed catalog, builds syntax trees, and changes a statement through its typed value.

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::sources::is_test;
use crate::tree::Tree;

/// Each is a module with its submodules, or a whole crate.
const PARSERS: [&str; 10] = [
    "crates/sql/text/src",
    "crates/sql/connector_statements/src/options/statement",
    "crates/sql/query/src/parse",
    "crates/sql/table/src/parse",
    "crates/sql/statement/src",
    "crates/sql/connector_statements/src/sink/statement",
    "crates/sql/connector_statements/src/source/statement",
    "crates/sql/connector_statements/src/source/selection",
    // It reads the statements in the binlog of MySQL.
    "crates/connector/mysql/src/statement",
    // It reads the statements that only the tests of a project have.
    "crates/app/cli/src/commands/project/test_file",
];
/// The stages of the planner expand syntax from templates, which they parse.
const PLANNER: &str = "crates/sql/query/src";

const TOKENIZING: [&str; 3] = ["tokenize", "Tokenizer", "TokenCursor::new"];
/// Other layers use these for texts that are not SQL, and so do the formats of values.
const EDITING: [&str; 2] = [".replace_range(", ".insert_str("];
const WITHOUT_STATEMENTS: [&str; 2] = ["crates/sql/value/src", "crates/sql/function/src"];
const PARSING: [&str; 8] = [
    "parse_query",
    "parse_expression",
    "QueryStatement::from_text",
    "StoredQuery::new",
    "CreateView::parse",
    "CreateTable::parse",
    "CreateFunction::parse",
    ".plan",
];

#[cfg(test)]
mod tests;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources() {
        if path.starts_with("crates/") && !is_test(path) && !PARSERS.iter().any(|parser| is_in(path, parser)) {
            let code = Code::of(text);
            findings.extend(code.lines().filter_map(|(line, code)| Some(Finding::new(path, line, fault(path, code)?))));
        }
    }
    findings
}

fn fault(path: &str, code: &str) -> Option<&'static str> {
    let has_statements = is_in(path, "crates/sql") && !WITHOUT_STATEMENTS.iter().any(|module| is_in(path, module));
    let parses_format = |parse: &&str| code.contains(&format!("{parse}(&format!"));

    if TOKENIZING.iter().any(|name| code.contains(name)) {
        Some("only a parser may tokenize SQL text; read the typed value, or add a function to a parser")
    } else if has_statements && EDITING.iter().any(|call| code.contains(call)) {
        Some("SQL text must not be edited; change the typed statement, which prints itself")
    } else if !is_in(path, PLANNER) && PARSING.iter().any(parses_format) {
        Some("a query must not be built as text; use daybook_query::build")
    } else {
        None
    }
}

fn is_in(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}
