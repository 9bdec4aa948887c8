//! Rule: ARCHITECTURE.md matches the repository. Its table of crates lists every crate once.

use std::collections::BTreeMap;

use crate::finding::Finding;
use crate::tree::Tree;

pub const PAGE: &str = "ARCHITECTURE.md";

pub fn check(tree: &Tree) -> Vec<Finding> {
    let Some(text) = tree.files.get(PAGE) else {
        return vec![Finding::new(PAGE, 0, "the file is missing")];
    };
    let mut findings = Vec::new();

    let mut mapped: BTreeMap<String, usize> = BTreeMap::new();
    for (index, line) in text.lines().enumerate() {
        let number = index + 1;
        let Some(dir) = mapped_crate(line) else { continue };
        if !tree.crates.contains_key(&dir) {
            findings.push(Finding::new(PAGE, number, format!("the map lists {dir}, which is not a crate")));
        } else if let Some(before) = mapped.insert(dir.clone(), number) {
            findings.push(Finding::new(PAGE, number, format!("the map lists {dir} on line {before} already")));
        }
    }
    for dir in tree.crates.keys().filter(|dir| !mapped.contains_key(dir.as_str())) {
        let message = format!("the map lacks {dir}; add a row for it");
        findings.push(Finding::new(PAGE, 0, message));
    }
    findings
}

/// A row of the map begins with the crate's layer and folder in backticks.
fn mapped_crate(line: &str) -> Option<String> {
    let dir = line.strip_prefix("| `")?.split_once('`')?.0;
    (dir.matches('/').count() == 1).then(|| format!("crates/{dir}"))
}
