use super::check;
use crate::finding::Finding;
use crate::tests::{expect, manifest, tree};

const MANIFEST: &str = "crates/test/x/Cargo.toml";
const LIBRARY: &str = "crates/test/x/src/lib.rs";

/// The first dependency is on line 5.
fn findings(dependencies: &str, files: &[(&str, &str)]) -> Vec<Finding> {
    check(&tree(&[&[(MANIFEST, manifest("daybook-x", dependencies).as_str())], files].concat()))
}

#[test]
fn every_way_to_name_a_crate_is_a_use() {
    let dependencies = "a-b = '1'\nc = '1'\nd = { package = 'other' }\ne = '1'\n[dev-dependencies]\nf = '1'\n";
    let source = "//! ```\n//! f::run();\n//! ```\nuse a_b::*;\npub use c as z;\n#[derive(d::D)]\nstruct S(::e::E);\n";
    expect(&findings(dependencies, &[(LIBRARY, source)]), &[]);
}

#[test]
fn variables_modules_comments_strings_and_other_crates_are_not_a_use() {
    let source = "//! bytes::Bytes\nfn f(bytes: crate::bytes::B) { bytes.bytes::<u8>(\"bytes::Bytes\"); }\n";
    let found = findings("bytes = '1'\n", &[(LIBRARY, source), ("crates/test/xy/src/lib.rs", "use bytes::Bytes;")]);
    expect(&found, &[(MANIFEST, 5, "bytes is not used")]);
}

#[test]
fn each_section_is_compared_with_its_own_code() {
    let found = findings(
        "a = '1'\nb = '1'\n[build-dependencies]\na = '1'\nb = '1'\n[dev-dependencies]\nc = '1'\nd = '1'\n",
        &[
            ("crates/test/x/src/y/tests.rs", "use a::A;"),
            ("crates/test/x/build.rs", "use b::B;"),
            ("crates/test/x/benches/y.rs", "use c::C;"),
        ],
    );
    let at = |line, part| (MANIFEST, line, part);
    expect(&found, &[at(5, "only by tests"), at(6, "[dependencies]"), at(8, "[build-"), at(12, "from [dev-")]);
}

#[test]
fn tonic_prost_is_accepted_only_with_its_code_generator() {
    let build = [("crates/test/x/build.rs", "use tonic_prost_build::configure;")];
    expect(&findings("tonic-prost = '1'\n[build-dependencies]\ntonic-prost-build = '1'\n", &build), &[]);
    expect(&findings("tonic-prost = '1'\n", &[]), &[(MANIFEST, 5, "not used")]);
}

#[test]
fn a_workspace_entry_needs_a_crate_that_uses_it() {
    let files = [("Cargo.toml", "[workspace.dependencies]\na = '1'\nb = '1'\n"), (LIBRARY, "use a::A;")];
    expect(&findings("a.workspace = true\n", &files), &[("Cargo.toml", 3, "no crate uses b")]);
}
