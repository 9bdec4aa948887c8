//! Rule: `cargo run` and `cargo test --workspace` enable the same features, so that no dependency is compiled twice.
//!
//! Unlike the other rules, it asks Cargo, because the features depend on the manifests of external crates.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::process::Command;

use crate::finding::Finding;

/// The crate whose manifest enables the features of tests in `cargo run`.
pub const CRATE: &str = "crates/test/features";

pub fn check() -> Vec<Finding> {
    let messages = match (cargo_tree(&["--edges=no-dev"]), cargo_tree(&["--workspace"])) {
        (Ok(program), Ok(tests)) => differences(&program, &tests),
        (Err(reason), _) | (_, Err(reason)) => vec![format!("cargo tree failed: {reason}")],
    };
    messages.into_iter().map(|message| Finding::new(&format!("{CRATE}/Cargo.toml"), 0, message)).collect()
}

/// Lines of the form `package|feature,feature|`.
fn cargo_tree(selection: &[&str]) -> Result<String, String> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["tree", "--prefix=none", "--format={p}|{f}|"]).args(selection).current_dir(crate::root());
    // Without a target, cargo shows a package once if build scripts use it with the same features.
    cargo.arg("--target=host-tuple");
    // A setting that unifies features would hide every difference.
    cargo.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION");

    let output = cargo.output().map_err(|error| error.to_string())?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn differences(program: &str, tests: &str) -> Vec<String> {
    let program = builds(program);
    let tests = builds(tests);
    let describe = |(package, features): &Build<'_>| {
        let in_tests = tests.difference(&program).filter(|(other, _)| other == package);
        let added: BTreeSet<_> = in_tests.flat_map(|(_, more)| more.difference(features)).collect();
        format!("{package} is compiled again for tests, which add the features {added:?}; enable them here")
    };
    program.difference(&tests).map(describe).collect()
}

/// A package and its features. A package that build scripts or macros also use can have two builds.
type Build<'a> = (&'a str, BTreeSet<&'a str>);

fn builds(tree: &str) -> BTreeSet<Build<'_>> {
    let lines = tree.lines().filter_map(|line| line.rsplit_once('|')?.0.rsplit_once('|'));
    lines.map(|(package, features)| (package, features.split_terminator(',').collect())).collect()
}
