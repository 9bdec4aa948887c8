//! Runs the scenarios in `scenarios/` and the examples of some documents, which `scenarios/README.md` explains.
//!
//! A result is read in five ways that must agree: from a view that processed each entry, from that view on a follower,
//! from one that skipped entries, from a view that is built afterwards, and by the batch query.

mod markdown;
mod members;

use std::path::{Path, PathBuf};

use self::members::Members;

const DOCUMENTS: &[&str] = &["docs/cookbook.md", "docs/time.md", "docs/guides/changing-a-view.md"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_and_batch_queries_agree() {
    let only = std::env::var("DAYBOOK_SCENARIO").unwrap_or_default();
    let mut scenarios: Vec<_> = files().iter().flat_map(|path| markdown::scenarios(path)).collect();
    scenarios.retain(|scenario| scenario.name.contains(&only));
    assert!(!scenarios.is_empty(), "no scenario has {only:?} in its name");

    let data = tempfile::tempdir().unwrap();
    let mut members = Members::start(data.path()).await;
    let mut failed = Vec::new();
    for scenario in scenarios {
        for block in &scenario.blocks {
            if let Err(problem) = members.run(block).await {
                eprintln!("FAILED {}, line {}: {problem}\n", scenario.name, block.line);
                failed.push(scenario.name);
                break;
            }
        }
        members.clear().await;
    }

    assert!(members.has_skipped() || !only.is_empty(), "no view has skipped entries");
    drop(members);
    assert!(failed.is_empty(), "{failed:#?}");
}

fn files() -> Vec<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let entries = std::fs::read_dir(package.join("scenarios")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();

    files.sort();
    files.extend(DOCUMENTS.iter().map(|document| package.join("../../..").join(document)));
    files
}
