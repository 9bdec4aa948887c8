//! Rule: the metrics in the code are those on the reference page, from which the server takes their HELP texts.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::Finding;
use crate::tree::Tree;

const PAGE: &str = "docs/reference/metrics.md";
const MACROS: [&str; 3] = ["counter!(", "gauge!(", "histogram!("];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let rows = tree.files.get(PAGE).map_or("", String::as_str).lines().zip(1..);
    let documented: BTreeMap<&str, usize> =
        rows.filter_map(|(row, line)| Some((row.strip_prefix("| `")?.split(['`', '{']).next()?, line))).collect();
    let mut findings = Vec::new();
    let mut used = BTreeSet::new();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with("crates/") && !crate::sources::is_test(path))
    {
        for (at, call) in MACROS.iter().flat_map(|call| text.match_indices(call)) {
            let (before, arguments) = text.split_at(at + call.len());
            let message = match arguments.trim_start().strip_prefix('"').and_then(|rest| rest.split('"').next()) {
                Some(name) if documented.contains_key(name) => {
                    used.insert(name);
                    continue;
                }
                Some(name) => format!("the metric {name} has no HELP text; add a row for it to {PAGE}"),
                None => "write the name of a metric as a string literal".to_owned(),
            };
            findings.push(Finding::new(path, before.lines().count(), message));
        }
    }
    let unused = documented.iter().filter(|(name, _)| !used.contains(*name));
    findings.extend(unused.map(|(name, line)| Finding::new(PAGE, *line, format!("the metric {name} does not exist"))));
    findings
}

#[cfg(test)]
mod tests;
