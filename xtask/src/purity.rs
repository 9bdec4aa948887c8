//! Rule: state crates use no I/O, clock or randomness, and each large library is used by only one crate or module.

use crate::finding::Finding;
use crate::rust_text::{Code, Path};
use crate::tree::{Section, Tree};

/// A library, and the files or directories that may use it.
struct Kept {
    package: &'static str,
    crate_name: &'static str,
    /// A description of `paths` for messages.
    home: &'static str,
    paths: &'static [&'static str],
}

const KEPT: [Kept; 5] = [
    Kept {
        package: "openraft",
        crate_name: "openraft",
        home: "crates/log/consensus",
        paths: &["crates/log/consensus/"],
    },
    Kept {
        package: "openraft-rt-tokio",
        crate_name: "openraft_rt_tokio",
        home: "crates/log/consensus",
        paths: &["crates/log/consensus/"],
    },
    Kept { package: "lsm-tree", crate_name: "lsm_tree", home: "crates/base/kv", paths: &["crates/base/kv/"] },
    Kept {
        package: "fjall",
        crate_name: "fjall",
        home: "crates/base/kv",
        paths: &["crates/base/kv/", "crates/app/migration_sql/src/relations/old_store.rs"],
    },
    Kept {
        package: "kafka-protocol",
        crate_name: "kafka_protocol",
        home: "the wire modules of kafka_api and kafka_client",
        paths: &[
            "crates/protocol/kafka_api/src/wire.rs",
            "crates/protocol/kafka_api/src/wire/",
            "crates/connector/kafka_client/src/connection.rs",
            "crates/connector/kafka_client/src/connection/",
        ],
    },
];

/// Packages that give access to a clock, randomness, the disk or the network.
const IMPURE_PACKAGES: [&str; 7] = ["daybook-world", "chrono", "rand", "rustix", "tempfile", "fjall", "axum"];
/// Paths that give the same access. `tokio` is checked separately.
const IMPURE_PATHS: [&str; 9] = [
    "daybook_world",
    "std::fs",
    "std::net",
    "std::process",
    "std::env",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::time::UNIX_EPOCH",
];
/// Type names that indicate a clock or randomness, regardless of how they are imported.
const IMPURE_NAMES: [&str; 3] = ["SystemTime", "Instant", "RandomState"];
/// The part of tokio that only passes values between tasks.
const TOKIO_ALLOWED: &str = "tokio::sync";

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (dir, one) in &tree.crates {
        let manifest = format!("{dir}/Cargo.toml");
        for dependency in &one.dependencies {
            let package = dependency.package.as_str();
            let is_dev = dependency.section == Section::Dev;
            let may_name = |kept: &Kept| kept.paths.iter().any(|allowed| allowed.starts_with(&format!("{dir}/")));
            let kept = KEPT.iter().find(|kept| kept.package == package && !may_name(kept) && !is_dev);
            if let Some(Kept { home, .. }) = kept {
                let message = format!("{package} may be used only in {home}");
                findings.push(Finding::new(&manifest, dependency.line, message));
            }
            if one.layer == "state" && !is_dev && IMPURE_PACKAGES.contains(&package) {
                let message = format!("a state crate is pure: it can't use {package}");
                findings.push(Finding::new(&manifest, dependency.line, message));
            }
        }
    }
    for (path, text) in tree.sources() {
        let Some(dir) = Tree::crate_of(path) else { continue };
        let is_state = tree.crates.get(dir).is_some_and(|one| one.layer == "state") && !crate::sources::is_test(path);
        let code = Code::of(text);
        for found in code.paths() {
            findings.extend(misplaced(path, &found));
            if is_state {
                findings.extend(impure(path, &found));
            }
        }
    }
    findings.sort();
    findings.dedup();
    findings
}

fn misplaced(path: &str, found: &Path) -> Option<Finding> {
    let kept = KEPT.iter().find(|kept| found.begins_with(kept.crate_name))?;
    let is_home = kept
        .paths
        .iter()
        .any(|allowed| if allowed.ends_with('/') { path.starts_with(allowed) } else { path == *allowed });
    // Tests may use the libraries directly.
    (!is_home && !crate::sources::is_test(path))
        .then(|| Finding::new(path, found.line, format!("{} may be used only in {}", kept.crate_name, kept.home)))
}

fn impure(path: &str, found: &Path) -> Option<Finding> {
    let is_tokio = found.begins_with("tokio") && found.text != "tokio" && !found.begins_with(TOKIO_ALLOWED);
    let is_impure = is_tokio
        || IMPURE_PATHS.iter().any(|impure| found.begins_with(impure))
        || found.text.split("::").any(|name| IMPURE_NAMES.contains(&name));
    is_impure.then(|| {
        let message =
            format!("a state crate is pure: no clock, randomness, disk or network; do not use {}", found.text);
        Finding::new(path, found.line, message)
    })
}
