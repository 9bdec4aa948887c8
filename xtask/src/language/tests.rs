use super::check;
use crate::tests::{expect, tree};

#[test]
fn idioms_are_reported_in_documents_comments_messages_and_names() {
    let source = "// Whoever reads.\nfn open_door() {\n    fail(\"{x} is no number\");\n}\n";
    let mut found = check(&tree(&[("a.md", "# Title\nIt is kept for ever.\n"), ("b.rs", source)]));
    found.sort();
    expect(
        &found,
        &[("a.md", 2, "permanently"), ("b.rs", 1, "role"), ("b.rs", 2, "listener"), ("b.rs", 3, "is not a")],
    );
}

#[test]
fn longer_words_and_quotations_are_accepted() {
    expect(&check(&tree(&[("a.md", "We recommend indices for every table. Do not write `for ever`.\n")])), &[]);
}
