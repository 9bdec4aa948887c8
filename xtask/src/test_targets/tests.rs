use super::check;
use crate::tests::{expect, manifest, tree};

#[test]
fn a_test_that_the_manifest_turns_off_is_found() {
    let path = "crates/test/x/Cargo.toml";
    let text = manifest("daybook-x", "[lib]\ntest = false\ndoctest = false\n");
    let findings = |file, source| check(&tree(&[(path, &text), (&format!("crates/test/x/{file}"), source)]));

    expect(&findings("src/a/tests.rs", "#[test]\nfn f() {}\n"), &[(path, 6, "src/a/tests.rs")]);
    expect(&findings("src/lib.rs", "//! ```\n//! f();\n//! ```\n"), &[(path, 7, "src/lib.rs")]);
    expect(&findings("src/lib.rs", "//! ```text\n//! #[test]\n//! ```\n"), &[]);
    expect(&findings("tests/it/main.rs", "#[test]\nfn f() {}\n"), &[]);
}
