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

#[test]
fn joined_assignments_are_reported() {
    let source = "(a, b) =\n    (1, 2);\nNone => (a, b) = (1, 2),\nset(|c| (c.a, c.b) = (1, 2));\n(a, b) = pair();\n(1, 2) => (a, b),\n";
    let path = "crates/base/a/src/lib.rs";
    expect(&check(&tree(&[(path, source)])), &[1, 3, 4].map(|line| (path, line, "one assignment")));
}

#[test]
fn three_nested_results_are_reported() {
    let source = "type A = Result<Result<Result<(), B>, C>, D>;\n\
        type E = Result<io::Result<Result<(), B>>, C>;\n\
        fn f(a: Result<Result<(), B>, C>) -> io::Result<()> {}\n";
    let path = "crates/base/a/src/lib.rs";
    expect(&check(&tree(&[(path, source)])), &[(path, 1, "three results"), (path, 2, "three results")]);
}
