//! Runs the scenarios in `scenarios/` and the examples of some documents, which `scenarios/README.md` explains.
//!
//! A result is read in five ways that must agree: from a view that processed each entry, from that view on a follower,
//! from one that skipped entries, from a view that is built afterwards, and by the batch query.

mod markdown;
mod members;

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use self::members::Members;

const DOCUMENTS: &[&str] = &["docs/guides/cookbook.md", "docs/reference/sql/time.md", "docs/guides/changing-a-view.md"];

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
        if scenario.blocks.iter().any(|block| block.text.contains("current_date")) {
            avoid_midnight().await;
        }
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

/// Waits for the next full hour if that is near. A record of today would otherwise become one of yesterday in some time zone.
async fn avoid_midnight() {
    const HOUR_SECONDS: u64 = 3600;
    const SCENARIO_SECONDS_MAX: u64 = 60;

    let left_seconds = HOUR_SECONDS - UNIX_EPOCH.elapsed().unwrap().as_secs() % HOUR_SECONDS;
    if left_seconds <= SCENARIO_SECONDS_MAX {
        tokio::time::sleep(Duration::from_secs(left_seconds)).await;
    }
}

fn files() -> Vec<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let entries = std::fs::read_dir(package.join("scenarios")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();

    files.sort();
    files.extend(DOCUMENTS.iter().map(|document| package.join("../../..").join(document)));
    files
}
