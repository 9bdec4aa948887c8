//! Tests each rule on small trees: accepted input, findings and their line numbers.

use std::collections::BTreeMap;

use crate::finding::Finding;
use crate::rust_text::Code;
use crate::tree::{Tree, TreeError};
use crate::{formats, layers, links, map, purity, sources, stages};

pub fn tree(files: &[(&str, &str)]) -> Tree {
    let files: BTreeMap<String, String> =
        files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
    Tree::of(files).unwrap()
}

pub fn manifest(package: &str, rest: &str) -> String {
    format!("[package]\nname = \"{package}\"\n\n[dependencies]\n{rest}")
}

#[track_caller]
pub fn expect(findings: &[Finding], expected: &[(&str, usize, &str)]) {
    let locations: Vec<(&str, usize)> = findings.iter().map(|found| (found.path.as_str(), found.line)).collect();
    let wanted: Vec<(&str, usize)> = expected.iter().map(|(path, line, _)| (*path, *line)).collect();
    assert_eq!(locations, wanted, "{findings:#?}");
    for (found, (_, _, part)) in findings.iter().zip(expected) {
        assert!(found.message.contains(part), "{:?} lacks {part:?}", found.message);
    }
}

#[test]
fn a_dependency_on_an_earlier_or_the_same_layer_passes() {
    let found = layers::check(&tree(&[
        ("crates/base/types/Cargo.toml", &manifest("daybook-types", "")),
        ("crates/base/world/Cargo.toml", &manifest("daybook-world", "daybook-types.workspace = true\n")),
        ("crates/protocol/kafka_api/Cargo.toml", &manifest("daybook-kafka-api", "daybook-types.workspace = true\n")),
    ]));
    expect(&found, &[]);
}

#[test]
fn a_dependency_on_a_later_layer_is_found_in_every_kind_of_section() {
    let text = "[package]\nname = \"daybook-types\"\n[dependencies]\nmine = { package = \"daybook-wal\", path = \"x\" }\n\
                [build-dependencies]\ndaybook-wal = \"1\"\n[dev-dependencies]\ndaybook-wal = \"1\"\ndaybook-sim = \"1\"\n\
                [target.'cfg(unix)'.dependencies]\ndaybook-wal = \"1\"\n";
    let found = layers::check(&tree(&[
        ("crates/base/types/Cargo.toml", text),
        ("crates/log/wal/Cargo.toml", &manifest("daybook-wal", "")),
        ("crates/test/sim/Cargo.toml", &manifest("daybook-sim", "")),
    ]));
    let at = |line| ("crates/base/types/Cargo.toml", line, "a base crate can't use daybook-wal");
    expect(&found, &[at(4), at(6), at(8), at(11)]);
}

#[test]
fn only_dev_dependencies_may_point_to_test_crates() {
    let found = layers::check(&tree(&[
        ("crates/base/types/Cargo.toml", &manifest("daybook-types", "daybook-sim = \"1\"\n")),
        ("crates/test/sim/Cargo.toml", &manifest("daybook-sim", "")),
    ]));
    expect(&found, &[("crates/base/types/Cargo.toml", 5, "later layer test")]);
}

#[test]
fn layers_packages_and_dependencies_must_exist_by_their_names() {
    let found = layers::check(&tree(&[
        ("crates/base/group_types/Cargo.toml", &manifest("daybook-group_types", "daybook-gone = \"1\"\n")),
        ("crates/middle/x/Cargo.toml", &manifest("daybook-x", "")),
        ("crates/test/server/Cargo.toml", &manifest("daybook-test-server", "")),
    ]));
    expect(
        &found,
        &[
            ("crates/base/group_types/Cargo.toml", 1, "requires daybook-group-types"),
            ("crates/base/group_types/Cargo.toml", 5, "daybook-gone is not a crate"),
            ("crates/middle/x/Cargo.toml", 0, "middle is not a layer"),
        ],
    );
}

#[test]
fn kinds_of_state_are_independent_except_for_apply() {
    let both = "use crate::partition::Partition;\nuse crate::access::User;\n";
    let found = layers::check(&tree(&[
        ("crates/state/state/src/apply/topics.rs", both),
        ("crates/state/state/src/partition/log.rs", both),
    ]));
    expect(&found, &[("crates/state/state/src/partition/log.rs", 2, "must not depend on each other")]);
}

#[test]
fn a_state_crate_knows_no_clock_disk_or_network() {
    let source = "//! x\nuse std::time::Duration;\nuse tokio::sync::{mpsc, Notify};\nuse std::{collections::HashMap, fs};\n\
                  use tokio::{\n    net::TcpStream,\n    sync,\n};\nfn f() { let _ = std::time::Instant::now(); }\n\
                  // std::fs in a comment\nconst S: &str = \"tokio::time\";\n";
    let found = purity::check(&tree(&[
        ("crates/state/catalog/Cargo.toml", &manifest("daybook-catalog", "daybook-world = \"1\"\n")),
        ("crates/state/catalog/src/lib.rs", source),
        ("crates/state/catalog/src/tests.rs", "use std::fs;\n"),
    ]));
    expect(
        &found,
        &[
            ("crates/state/catalog/Cargo.toml", 5, "can't use daybook-world"),
            ("crates/state/catalog/src/lib.rs", 4, "std::fs"),
            ("crates/state/catalog/src/lib.rs", 6, "tokio::net::TcpStream"),
            ("crates/state/catalog/src/lib.rs", 9, "std::time::Instant::now"),
        ],
    );
}

#[test]
fn a_large_library_is_used_in_only_one_place() {
    let found = purity::check(&tree(&[
        ("crates/log/consensus/Cargo.toml", &manifest("daybook-consensus", "openraft = \"1\"\n")),
        ("crates/log/consensus/src/lib.rs", "//! x\nuse openraft::Raft;\n"),
        ("crates/log/shard/Cargo.toml", &manifest("daybook-shard", "openraft = \"1\"\n")),
        ("crates/log/shard/src/lib.rs", "//! openraft\n\nfn f(_: openraft::Raft) {}\nstruct NoOpenraft;\n"),
        ("crates/protocol/kafka_api/Cargo.toml", &manifest("daybook-kafka-api", "kafka-protocol = \"1\"\n")),
        ("crates/protocol/kafka_api/src/wire.rs", "//! x\nuse kafka_protocol::messages;\n"),
        ("crates/protocol/kafka_api/src/answer.rs", "//! x\nuse kafka_protocol::messages;\n"),
        ("crates/base/kv/Cargo.toml", &manifest("daybook-kv", "fjall = \"3\"\n")),
        ("crates/base/kv/src/store.rs", "//! x\nuse fjall::Database;\n"),
    ]));
    expect(
        &found,
        &[
            ("crates/log/shard/Cargo.toml", 5, "openraft may be used only in crates/log/consensus"),
            ("crates/log/shard/src/lib.rs", 3, "used only in crates/log/consensus"),
            ("crates/protocol/kafka_api/src/answer.rs", 2, "used only in the wire modules"),
        ],
    );
}

#[test]
fn a_file_opens_with_what_it_is_for() {
    let found = sources::check(&tree(&[
        ("crates/a/b/build.rs", "fn main() {}\n"),
        ("crates/a/b/src/tests.rs", "use super::*;\n"),
        ("crates/a/b/src/good.rs", "//! Good.\n"),
        ("crates/a/b/src/bad.rs", "use std::fmt;\n"),
        ("crates/a/b/tests/it/main.rs", "mod x;\n"),
    ]));
    expect(&found, &[("crates/a/b/src/bad.rs", 1, "open with"), ("crates/a/b/tests/it/main.rs", 1, "open with")]);
}

#[test]
fn a_long_file_is_found_unless_it_is_a_test() {
    let just = format!("//! x\n{}", "    // Comments do not count.\nf();\n".repeat(600));
    let long = format!("//! x\n{}", "\n".repeat(601));
    let found = sources::check(&tree(&[
        ("crates/a/b/src/just.rs", &just),
        ("crates/a/b/src/long.rs", &long),
        ("crates/a/b/src/long/tests.rs", &long),
        ("crates/test/sim/src/long.rs", &long),
    ]));
    expect(&found, &[("crates/a/b/src/long.rs", 0, "601 lines")]);
}

#[test]
fn a_vague_name_is_found_as_a_word() {
    let found = sources::check(&tree(&[
        ("crates/a/b/src/group_manager.rs", "//! x\n"),
        ("crates/a/b/src/futile.rs", "//! x\n"),
        ("crates/a/common/src/lib.rs", "//! x\n"),
    ]));
    expect(&found, &[("crates/a/b/src/group_manager.rs", 0, "manager"), ("crates/a/common/src/lib.rs", 0, "common")]);
}

#[test]
fn what_is_unfinished_is_found_outside_comments_and_texts() {
    let source = "//! x\nfn f() {\n    a.unwrap();\n    // b.unwrap()\n    let _ = \"c.unwrap() todo!\";\n    todo!()\n}\n\
                  #[ignore = \"slow\"]\nfn g() {}\n#[cfg(test)]\nmod tests {\n}\n#[cfg(test)]\nmod tests;\n";
    let found = sources::check(&tree(&[("crates/a/b/src/x.rs", source)]));
    let at = |line, part| ("crates/a/b/src/x.rs", line, part);
    expect(&found, &[at(3, "unwrap"), at(6, "todo!"), at(8, "ignored"), at(11, "tests.rs")]);
}

#[test]
fn tests_may_unwrap_but_not_be_ignored() {
    let found =
        sources::check(&tree(&[("crates/a/b/tests/it/x.rs", "//! x\nfn f() { a.unwrap(); }\n#[ignore]\nfn g() {}\n")]));
    expect(&found, &[("crates/a/b/tests/it/x.rs", 3, "ignored")]);
}

#[test]
fn the_map_lists_exactly_the_crates_of_the_tree() {
    let page = "# Map\n| `base/types` | words |\n| `base/types` | again |\n| `base/gone` | gone |\n";
    let found = map::check(&tree(&[
        ("ARCHITECTURE.md", page),
        ("crates/base/types/Cargo.toml", &manifest("daybook-types", "")),
        ("crates/base/types/src/lib.rs", "//! x\n"),
        ("crates/base/world/Cargo.toml", &manifest("daybook-world", "")),
    ]));
    expect(
        &found,
        &[
            ("ARCHITECTURE.md", 3, "on line 2 already"),
            ("ARCHITECTURE.md", 4, "crates/base/gone, which is not a crate"),
            ("ARCHITECTURE.md", 0, "the map lacks crates/base/world"),
        ],
    );
}

#[test]
fn a_tree_without_a_map_is_reported() {
    expect(&map::check(&tree(&[])), &[("ARCHITECTURE.md", 0, "missing")]);
}

#[test]
fn a_link_leads_to_a_file_or_a_folder() {
    let page = "[a](docs/a.md#top) [b](docs) [c](https://x.example/gone.md) [d](#here)\n[e](docs/gone.md)\n";
    let below = "[root](../README.md) [self](./a.md)\n\n[outside](../../x.md) [gone](b.md)\n";
    let found = links::check(&tree(&[("README.md", page), ("docs/a.md", below)]));
    expect(&found, &[("README.md", 2, "docs/gone.md"), ("docs/a.md", 3, "../../x.md"), ("docs/a.md", 3, "b.md")]);
}

#[test]
fn a_path_in_a_design_page_or_a_comment_exists() {
    let page = "See `crates/a/b/src/lib.rs` and `crates/<layer>/x`.\nSee `crates/a/b/src/lost.rs`.\n";
    let source = "//! `docs/design/log.md` and `tests/it/`\n    // `docs/design/gone.md`\nf(\"`docs/x`\");\n";
    let found = links::check(&tree(&[
        ("ARCHITECTURE.md", page),
        ("crates/a/b/src/lib.rs", source),
        ("crates/a/b/tests/it/main.rs", ""),
        ("docs/design/log.md", page),
        ("docs/guides/deploy.md", page),
    ]));
    expect(
        &found,
        &[
            ("ARCHITECTURE.md", 2, "lost.rs does not exist"),
            ("crates/a/b/src/lib.rs", 2, "gone.md does not exist"),
            ("docs/design/log.md", 2, "lost.rs does not exist"),
        ],
    );
}

#[test]
fn every_format_has_a_page_that_names_its_file() {
    let format = "//! x\n\nconst STATE_FORMAT_VERSION: u8 = 1;\n";
    let of_the_wire = "//! x\n\nconst API_VERSIONS_VERSION: i16 = 3;\n";
    let found = formats::check(&tree(&[
        ("docs/formats/data-dir.md", ""),
        (
            "docs/formats/entry.md",
            "Made in `crates/log/command/src/entry.rs`, once in `crates/log/command/src/old.rs`.\n",
        ),
        ("docs/formats/index.md", ""),
        ("docs/formats/segment.md", ""),
        ("crates/log/command/src/entry.rs", format),
        ("crates/connector/kafka_client/src/connection.rs", of_the_wire),
        ("crates/state/apply/src/checkpoint.rs", format),
    ]));
    expect(
        &found,
        &[
            ("docs/formats/wal.md", 0, "missing"),
            ("crates/state/apply/src/checkpoint.rs", 3, "no page"),
            ("docs/formats/entry.md", 1, "old.rs does not exist"),
        ],
    );
}

#[test]
fn comments_and_literals_are_blanked_and_lines_kept() {
    let source = "a /* b /* c */ d */ e // f\n\"g\\\" h\" i r#\"j \" k\"# l b'm' '\\'' n 'o: loop {} b\"p\" 'q' r";
    let code = Code::of(source);
    let words: Vec<(usize, String)> = code
        .lines()
        .flat_map(|(line, text)| text.split_whitespace().map(move |word| (line, word.to_owned())))
        .collect();
    let on_second: Vec<&str> = words.iter().filter(|(line, _)| *line == 2).map(|(_, word)| word.as_str()).collect();
    let on_first: Vec<&str> = words.iter().filter(|(line, _)| *line == 1).map(|(_, word)| word.as_str()).collect();
    assert_eq!(on_first, ["a", "e"]);
    assert_eq!(on_second, ["i", "l", "n", "'o:", "loop", "{}", "r"]);
}

#[test]
fn a_use_tree_is_written_out() {
    let code = Code::of("use a::{b::{C, d::*}, e};\nfn f(x: Vec<g::H>) -> ::i::J { K { l: m::n() } }\n");
    let paths: Vec<(String, usize)> = code.paths().into_iter().map(|path| (path.text, path.line)).collect();
    let has = |text: &str, line: usize| assert!(paths.contains(&(text.to_owned(), line)), "{text} is not in {paths:?}");
    has("a::b::C", 1);
    has("a::b::d", 1);
    has("a::e", 1);
    has("g::H", 2);
    has("i::J", 2);
    has("m::n", 2);
    assert!(paths.iter().all(|(text, _)| !text.starts_with("a::b::g") && !text.contains("K::")), "{paths:?}");
}

#[test]
fn an_invalid_manifest_is_reported_with_its_line() {
    let files = BTreeMap::from([("crates/base/x/Cargo.toml".to_owned(), "[package]\nname = \n".to_owned())]);
    let error = Tree::of(files).unwrap_err();
    assert!(matches!(error, TreeError::Manifest { line: 2, .. }), "{error}");
}

#[test]
fn this_repository_can_be_read() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let tree = Tree::read(root).unwrap();
    assert!(tree.crates.contains_key("crates/base/types"));
    assert!(tree.files.contains_key("xtask/src/main.rs"));
}

#[test]
fn a_stage_of_a_statement_uses_only_earlier_stages() {
    let stray = "crates/sql/session/src/limits.rs";
    let names = "crates/sql/session/src/plan/names.rs";
    let text =
        "use crate::{authorize::A, plan::B};\nuse crate::read::C;\nuse crate::Answer;\nuse super::super::execute::D;\n";

    let found = stages::check(&tree(&[(stray, ""), (names, text)]));
    expect(&found, &[(stray, 0, "move"), (names, 2, "read::C"), (names, 3, "Answer"), (names, 4, "execute::D")]);
}

#[test]
fn a_folder_of_the_views_uses_only_earlier_folders() {
    let rows = "crates/sql/view/src/state/result.rs";
    let found = stages::check(&tree(&[(rows, "use crate::history::Change;\nuse crate::relation::StoredRelation;\n")]));
    expect(&found, &[(rows, 2, "relation::StoredRelation")]);
}
