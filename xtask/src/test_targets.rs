//! Rule: a library has `test = false` or `doctest = false` exactly if it has no such tests.
//!
//! With the setting, existing tests would never run. Without it, `cargo test` would process the crate a second time
//! and find nothing.

#[cfg(test)]
mod tests;

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::Tree;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for dir in tree.crates.keys().filter(|dir| tree.has(&format!("{dir}/src/lib.rs"))) {
        findings.extend(check_setting(tree, dir, "test = false", has_unit_test));
        findings.extend(check_setting(tree, dir, "doctest = false", has_doc_test));
    }
    findings
}

fn check_setting(tree: &Tree, dir: &str, setting: &str, has_test: fn(&str) -> bool) -> Option<Finding> {
    let manifest = format!("{dir}/Cargo.toml");
    let lines = (1..).zip(tree.files.get(&manifest)?.lines());
    let after_heading = lines.skip_while(|(_, line)| *line != "[lib]").skip(1);
    let setting_line = after_heading.take_while(|(_, line)| !line.starts_with('[')).find(|(_, line)| *line == setting);

    let source_dir = format!("{dir}/src/");
    let file_with_test = tree.sources().find(|(path, text)| path.starts_with(&source_dir) && has_test(text));

    match (setting_line, file_with_test) {
        (Some((number, _)), Some((path, _))) => {
            Some(Finding::new(&manifest, number, format!("the tests in {path} do not run; remove this line")))
        }
        (None, None) => Some(Finding::new(&manifest, 0, format!("add `{setting}` to [lib], which has no such tests"))),
        _ => None,
    }
}

fn has_unit_test(source: &str) -> bool {
    let markers = ["#[test]", "#[tokio::test", "#[cfg(test)]"];
    Code::of(source).lines().any(|(_, line)| markers.iter().any(|marker| line.contains(marker)))
}

fn has_doc_test(source: &str) -> bool {
    let lines = source.lines().map(str::trim_start);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|line| line.trim().strip_prefix("```"));
    fences.step_by(2).any(|language| !matches!(language, "text" | "sql"))
}
