use super::{check, report};
use crate::tests::{expect, manifest, tree};
use crate::tree::Tree;

/// A workspace with a chain of `between` crates from the program to the WAL, and these dependencies of the test harness.
fn workspace(between: usize, harness: &str) -> Tree {
    let file = |name: &str, rest: &str| (format!("crates/x/{name}/Cargo.toml"), manifest(name, rest));
    let mut files = vec![
        file("daybook-wal", ""),
        file("daybook-cli", &format!("c{between} = '1'\ndaybook-kafka-api = '1'")),
        file("daybook-kafka-api", "[dev-dependencies]\nharness = '1'"),
        file("harness", harness),
        file("c1", "daybook-wal = '1'"),
    ];
    files.extend((2..=between).map(|n| file(&format!("c{n}"), &format!("c{} = '1'", n - 1))));
    Tree::of(files.into_iter().collect()).unwrap()
}

#[test]
fn the_wal_may_recompile_ten_crates_of_the_program() {
    expect(&check(&workspace(9, "daybook-wal = '1'")), &[]);
    expect(&check(&workspace(10, "daybook-wal = '1'")), &[("Cargo.toml", 0, "recompiles 12 crates")]);
}

#[test]
fn datafusion_is_reported_only_if_the_kafka_tests_build_it() {
    let found = check(&workspace(1, "datafusion-expr = '1'"));
    expect(&found, &[("Cargo.toml", 0, "daybook-kafka-api -> harness -> datafusion-expr")]);
    expect(&check(&workspace(1, "[dev-dependencies]\ndatafusion = '1'")), &[]);
}

#[test]
fn renaming_a_crate_does_not_disable_the_rule() {
    expect(&check(&tree(&[])), &[("Cargo.toml", 0, "does not exist"); 3]);
}

#[test]
fn the_report_shows_why_each_crate_is_recompiled() {
    let text = report(&workspace(1, ""), "daybook-wal").unwrap();
    assert!(text.contains("recompiles: 3\n") && text.contains("  daybook-cli -> c1 -> daybook-wal\n"), "{text}");
    assert_eq!(report(&workspace(1, ""), "unknown"), None);
}
