//! Rule: a stage of a SQL statement uses only itself and the stages before it.

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::Tree;

const SESSION: &str = "crates/sql/session/src/";

/// The top-level modules of the crate, earlier to later. Parsing is a crate of its own, so Cargo keeps it first.
const STAGES: [&str; 8] = ["context", "scan", "resolve", "authorize", "plan", "read", "execute", "session"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources() {
        let Some(file) = path.strip_prefix(SESSION).filter(|file| *file != "lib.rs") else { continue };
        let modules = Vec::from_iter(file.trim_end_matches(".rs").split('/'));
        let Some(own) = STAGES.iter().position(|stage| *stage == modules[0]) else {
            findings.push(Finding::new(path, 0, format!("move this file into one of {}", STAGES.join(", "))));
            continue;
        };

        // A name that lib.rs exports is refused too, because it would hide its stage.
        let allowed = &STAGES[..=own];
        let up_to_root = "super::".repeat(modules.len());
        for found in Code::of(text).paths() {
            let from_root = found.text.strip_prefix("crate::").or_else(|| found.text.strip_prefix(&up_to_root));
            if from_root.and_then(|rest| rest.split("::").next()).is_some_and(|used| !allowed.contains(&used)) {
                let message = format!("{} is not in one of the stages {}", found.text, allowed.join(", "));
                findings.push(Finding::new(path, found.line, message));
            }
        }
    }
    findings
}
