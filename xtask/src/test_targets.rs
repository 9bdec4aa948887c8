//! Rule: every test runs. A crate that saves build time with `test = false` or `doctest = false` has no such tests.

#[cfg(test)]
mod tests;

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::Tree;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources() {
        let Some((dir, _)) = path.split_once("/src/") else { continue };
        let manifest = format!("{dir}/Cargo.toml");

        for (index, line) in tree.files.get(&manifest).into_iter().flat_map(|text| text.lines()).enumerate() {
            let setting = line.replace(' ', "");
            let hides_test = (setting.starts_with("test=false") && has_unit_test(text))
                || (setting.starts_with("doctest=false") && has_doc_test(text));
            if hides_test {
                let message = format!("the tests in {path} do not run; remove this line");
                findings.push(Finding::new(&manifest, index + 1, message));
            }
        }
    }
    findings
}

fn has_unit_test(source: &str) -> bool {
    let markers = ["#[test]", "#[tokio::test", "#[cfg(test)]"];
    Code::of(source).lines().any(|(_, line)| markers.iter().any(|marker| line.contains(marker)))
}

fn has_doc_test(source: &str) -> bool {
    let lines = source.lines().map(str::trim_start);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|line| line.trim().strip_prefix("```"));
    fences.step_by(2).any(|language| language != "text")
}
