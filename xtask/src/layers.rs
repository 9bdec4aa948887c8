//! Rule: a crate depends only on its own layer or earlier ones. Dev-dependencies may also use the test layer.

use crate::finding::Finding;
use crate::tree::{Section, Tree};

/// Earlier to later.
pub const LAYERS: [&str; 10] =
    ["base", "log", "state", "serve", "sql", "service", "connector", "protocol", "app", "test"];

/// The only state crate that may depend on the others.
const APPLY: &str = "crates/state/apply";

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
        // For test crates whose short name would look like a part of the product: daybook-test-server.
        let for_tests = format!("daybook-test-{}", one.folder.replace('_', "-"));
        // The library that others embed has the product's own name.
        let is_product = one.package == "daybook" && one.folder == "daybook";
        if one.package != expected && !(one.layer == "test" && one.package == for_tests) && !is_product {
            let message = format!("the package is named {}, but its folder requires {expected}", one.package);
            findings.push(Finding::new(&manifest, 1, message));
        }
        for dependency in &one.dependencies {
            if dependency.package != "daybook" && !dependency.package.starts_with("daybook-") {
                continue;
            }
            let mut say = |message: String| findings.push(Finding::new(&manifest, dependency.line, message));
            let Some((target_dir, target)) = tree.package(&dependency.package) else {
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
            let is_between_states =
                one.layer == "state" && target.layer == "state" && dir != APPLY && target_dir != dir;
            if is_between_states && dependency.section != Section::Dev {
                say(format!("state crates must not depend on each other; only apply may use {}", dependency.package));
            }
        }
    }
    findings
}

fn rank(layer: &str) -> Option<usize> {
    LAYERS.iter().position(|known| *known == layer)
}
