use super::check;
use crate::tests::{expect, manifest, tree};

#[test]
fn a_test_that_the_manifest_turns_off_is_found() {
    let path = "crates/test/x/Cargo.toml";
    let text = manifest("daybook-x", "[lib]\ntest = false\ndoctest = false\n");
    let library = ("crates/test/x/src/lib.rs", "");
    let findings = |file, source| check(&tree(&[(path, &text), library, (&format!("crates/test/x/{file}"), source)]));

    expect(&findings("src/a/tests.rs", "#[test]\nfn f() {}\n"), &[(path, 6, "src/a/tests.rs")]);
    expect(&findings("src/a.rs", "//! ```\n//! f();\n//! ```\n"), &[(path, 7, "src/a.rs")]);
    expect(&findings("src/a.rs", "//! ```text\n//! #[test]\n//! ```\n"), &[]);
    expect(&findings("tests/it/main.rs", "#[test]\nfn f() {}\n"), &[]);
}

#[test]
fn a_library_without_tests_must_turn_them_off() {
    let path = "crates/test/x/Cargo.toml";
    let text = manifest("daybook-x", "[lib]\n\n[[test]]\nname = \"it\"\ntest = false\n");
    let findings = |source| check(&tree(&[(path, &text), ("crates/test/x/src/lib.rs", source)]));

    expect(&findings("#[cfg(test)]\nmod tests;\n"), &[(path, 0, "`doctest = false`")]);
    expect(&findings("//! ```\n//! f();\n//! ```\n"), &[(path, 0, "`test = false`")]);
}
