use super::check;
use crate::tests::{expect, tree};

const SOURCE: &str = "let tokens = tokenize(text)?;
text.replace_range(0..1, name);
parse_query(&format!(\"SELECT {list}\"))?;
// tokenize(text)
";

#[test]
fn code_outside_a_parser_does_not_work_on_sql_text() {
    let path = "crates/sql/table/src/parse_error.rs";
    expect(&check(&tree(&[(path, SOURCE)])), &[(path, 1, "tokenize"), (path, 2, "edited"), (path, 3, "built")]);

    let path = "crates/app/cli/src/main.rs";
    expect(&check(&tree(&[(path, SOURCE)])), &[(path, 1, "tokenize"), (path, 3, "built")]);
}

#[test]
fn parsers_and_tests_may() {
    for path in ["src/parse.rs", "src/parse/create_table.rs", "tests/it/writes.rs"] {
        expect(&check(&tree(&[(&format!("crates/sql/table/{path}"), SOURCE)])), &[]);
    }
}
