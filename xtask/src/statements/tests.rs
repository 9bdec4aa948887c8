use super::check;
use crate::tests::{expect, tree};

#[test]
fn joined_statements_are_reported() {
    let source = "let (a, b) = (f(1), [0; 2]);\nlet (c, d): (u8, u8) =\n    (1, 2);\n";
    let path = "crates/base/a/src/lib.rs";
    expect(&check(&tree(&[(path, source)])), &[(path, 1, "one `let`"), (path, 2, "one `let`")]);
}

#[test]
fn patterns_that_take_a_value_apart_are_accepted() {
    let source = "let (a, b) = pair();\nlet (c, d) = (0..2).unzip();\nlet (Some(e), None) = (a, b) else { return };\n";
    expect(&check(&tree(&[("crates/base/a/src/lib.rs", source)])), &[]);
}
