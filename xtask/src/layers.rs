//! Rule: a crate depends only on its own layer or earlier ones. Dev-dependencies may also use the test layer.

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::{Section, Tree};

/// Earlier to later.
pub const LAYERS: [&str; 10] =
    ["base", "log", "state", "access", "sql", "service", "connector", "protocol", "app", "test"];

/// Each module here is one kind of state, except for `apply`, which combines them.
const STATE: &str = "crates/state/state/src/";

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (dir, one) in &tree.crates {
        let manifest = format!("{dir}/Cargo.toml");
        let Some(own) = rank(&one.layer) else {
            let layers = LAYERS.join(", ");
            findings.push(Finding::new(&manifest, 0, format!("{} is not a layer; the layers are {layers}", one.layer)));
            continue;
        };
        let expected = format!("daybook-{}", one.folder.replace('_', "-"));
        // For a crate whose folder name is ambiguous without its layer, such as daybook-sql-catalog.
        let with_layer = format!("daybook-{}-{}", one.layer, one.folder.replace('_', "-"));
        // The library that others embed has the product's own name.
        let is_product = one.package == "daybook" && one.folder == "daybook";
        if one.package != expected && one.package != with_layer && !is_product {
            let message = format!("the package is named {}, but its folder requires {expected}", one.package);
            findings.push(Finding::new(&manifest, 1, message));
        }
        for dependency in &one.dependencies {
            if dependency.package != "daybook" && !dependency.package.starts_with("daybook-") {
                continue;
            }
            let mut say = |message: String| findings.push(Finding::new(&manifest, dependency.line, message));
            let Some((_, target)) = tree.package(&dependency.package) else {
                say(format!("{} is not a crate of this workspace", dependency.package));
                continue;
            };
            let may_be_later = dependency.section == Section::Dev && target.layer == "test";
            if rank(&target.layer).is_some_and(|rank| rank > own) && !may_be_later {
                say(format!(
                    "a {} crate can't use {}, which is in the later layer {}",
                    one.layer, dependency.package, target.layer
                ));
            }
        }
    }
    findings.extend(uses_between_states(tree));
    findings
}

fn uses_between_states(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources() {
        let Some(module) = path.strip_prefix(STATE).and_then(|rest| rest.split(['/', '.']).next()) else { continue };
        if module == "apply" {
            continue;
        }
        let own = format!("crate::{module}");
        for found in Code::of(text).paths() {
            if found.text.starts_with("crate::") && !found.begins_with(&own) {
                let message =
                    format!("kinds of state must not depend on each other; only apply may use {}", found.text);
                findings.push(Finding::new(path, found.line, message));
            }
        }
    }
    findings
}

fn rank(layer: &str) -> Option<usize> {
    LAYERS.iter().position(|known| *known == layer)
}
