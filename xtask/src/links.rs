//! Rule: the files to which documents and comments refer exist, so that a rename cannot leave a wrong reference.
//!
//! There are two kinds of reference:
//!
//! - A Markdown link, in any page. Only links inside the repository are checked.
//! - A path in backticks, such as `xtask/src/links.rs`, in ARCHITECTURE.md, in a design page or in a Rust comment. Other
//!   pages are not checked, because they also name the files of a user's project.

use crate::finding::Finding;
use crate::map;
use crate::sources::is_comment;
use crate::tree::Tree;

/// Text in backticks counts as a path if it begins with one of these.
const FOLDERS: [&str; 9] =
    [".ci/", "bench/", "crates/", "docs/", "examples/", "fuzz/", "packaging/", "tests/", "xtask/"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = check_links(tree);
    findings.extend(check_named_paths(tree));
    findings
}

fn check_links(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (page, text) in tree.files.iter().filter(|(path, _)| path.ends_with(".md")) {
        for (index, line) in text.lines().enumerate() {
            for target in targets(line) {
                let place = resolve(page, target);
                if !place.as_deref().is_some_and(|place| place.is_empty() || tree.has(place)) {
                    findings.push(Finding::new(page, index + 1, format!("the link target {target} does not exist")));
                }
            }
        }
    }
    findings
}

fn check_named_paths(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, text) in &tree.files {
        let is_checked_page = file == map::PAGE || file.starts_with("docs/design/");
        let is_source = file.ends_with(".rs");
        // A comment can also name a path from the folder of its crate, such as that of the crate's tests.
        let crate_dir = Tree::crate_of(file);
        let exists = |path: &str| tree.has(path) || crate_dir.is_some_and(|dir| tree.has(&format!("{dir}/{path}")));

        for (index, line) in text.lines().enumerate() {
            if is_checked_page || (is_source && is_comment(line)) {
                for path in named_paths(line).filter(|path| !exists(path)) {
                    findings.push(Finding::new(file, index + 1, format!("{path} does not exist")));
                }
            }
        }
    }
    findings
}

/// The paths in backticks. Patterns and commands are omitted.
fn named_paths(line: &str) -> impl Iterator<Item = &str> {
    let is_path = |text: &&str| {
        FOLDERS.iter().any(|folder| text.starts_with(folder)) && !text.contains(['*', '<', '{', '…', ' '])
    };
    line.split('`').skip(1).step_by(2).filter(is_path).map(|text| text.trim_end_matches('/'))
}

/// The paths in `](…)`, without the part after `#`.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    let links = line.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target);
    let paths = links.filter(|target| !target.contains("://") && !target.starts_with("mailto:"));
    paths.map(|target| target.split('#').next().unwrap_or_default()).filter(|path| !path.is_empty())
}

/// The path from the root; `None` if it leaves the repository.
fn resolve(page: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}
