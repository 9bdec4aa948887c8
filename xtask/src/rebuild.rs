//! Rule: builds stay small. A change in the WAL recompiles few crates, and the Kafka API is tested without DataFusion.
//!
//! The rule reads the manifests under `crates/`. It does not follow the dependencies of external crates.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use crate::finding::Finding;
use crate::tree::{Section, Tree};

pub const WAL: &str = "daybook-wal";
const PROGRAM: &str = "daybook-cli";
const KAFKA_API: &str = "daybook-kafka-api";
/// Includes the WAL crate and the program.
const RECOMPILED_CRATES_MAX: usize = 11;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut messages = Vec::new();
    for package in [WAL, PROGRAM, KAFKA_API].into_iter().filter(|package| tree.package(package).is_none()) {
        messages.push(format!("crate {package} does not exist; update xtask/src/rebuild.rs"));
    }
    let count = recompiled(tree, WAL).len();
    if count > RECOMPILED_CRATES_MAX {
        messages.push(format!(
            "a change in {WAL} recompiles {count} crates, but the limit is {RECOMPILED_CRATES_MAX}; \
             run `cargo xtask rebuild` to see why"
        ));
    }
    if let Some(chain) = datafusion_in_tests(tree, KAFKA_API) {
        messages.push(format!("the tests of {KAFKA_API} must build without DataFusion: {chain}"));
    }
    messages.into_iter().map(|message| Finding::new("Cargo.toml", 0, message)).collect()
}

/// The output of `cargo xtask rebuild`, or `None` if `package` is not a crate under `crates/`.
pub fn report(tree: &Tree, package: &str) -> Option<String> {
    tree.package(package)?;
    let chains = recompiled(tree, package);
    let mut lines = vec![format!("crates of the program that a change in {package} recompiles: {}", chains.len())];
    lines.extend(chains.iter().map(|chain| format!("  {chain}")));
    lines.push(match datafusion_in_tests(tree, package) {
        Some(chain) => format!("its tests need DataFusion: {chain}"),
        None => "its tests build without DataFusion".to_owned(),
    });
    Some(lines.join("\n"))
}

/// One dependency chain for each crate of the program that is `changed` or depends on it.
fn recompiled(tree: &Tree, changed: &str) -> Vec<String> {
    let program = dependency_chains(tree, PROGRAM, false);
    program.keys().filter_map(|package| dependency_chains(tree, package, false).remove(changed)).collect()
}

fn datafusion_in_tests(tree: &Tree, package: &str) -> Option<String> {
    let mut chains = dependency_chains(tree, package, true).into_iter();
    chains.find(|(name, _)| name.starts_with("datafusion")).map(|(_, chain)| chain)
}

/// Every package that a build of `root` compiles, with a shortest chain to it: `root -> a -> b`.
fn dependency_chains<'a>(tree: &'a Tree, root: &'a str, with_tests: bool) -> BTreeMap<&'a str, String> {
    let mut chains = BTreeMap::from([(root, root.to_owned())]);
    let mut queue = VecDeque::from([root]);
    while let Some(package) = queue.pop_front() {
        for dependency in tree.package(package).into_iter().flat_map(|(_, one)| &one.dependencies) {
            let name = dependency.package.as_str();
            let is_built = dependency.section != Section::Dev || (with_tests && package == root);
            if is_built && !chains.contains_key(name) {
                chains.insert(name, format!("{} -> {name}", chains[package]));
                queue.push_back(name);
            }
        }
    }
    chains
}
