//! The table of all checks, suites and benchmarks that are scripts, and how one is started.
//!
//! Rule: the table lists every suite and benchmark, and each of its scripts exists.

#[cfg(test)]
mod tests;

use std::env;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{self, Path};
use std::process::Command;

use crate::finding::Finding;
use crate::tree::Tree;

const TABLE_FILE: &str = "xtask/src/tasks.rs";

/// The words after `cargo xtask`, the script, and what it does.
pub type Task = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
pub const TASKS: &[Task] = &[
    ("lint", ".ci/lint", "run all linters, or the named ones"),
    ("ci", ".ci/run", "run all steps that a change must pass, or the named ones"),
    ("ci-long", ".ci/long", "run the long forms of the suites with new seeds"),
    ("minimal-root", ".ci/minimal-root", "run the tests on a Debian system with only what the README lists"),
    ("book", "docs/build", "build the documents as a book, and check its links"),
    ("reference", "docs/generate", "write the reference pages of settings, commands and routes"),
    ("example", "examples/run", "run an example against a temporary server"),
    ("fixture", "crates/test/harness/fixtures/write.py", "write the data fixture of a new release"),

    ("suite clients", "tests/clients/run", "third-party Kafka, event and SQL clients"),
    ("suite cluster", "tests/cluster/run", "kills, network cuts and operations under load"),
    ("suite console", "console/check", "the console in Chromium"),
    ("suite constants", "tests/suites/constants", "untyped constants and parameters, compared with PostgreSQL"),
    ("suite erasure", "tests/erasure/run", "erases people, and searches all files and objects for them"),
    ("suite following", "tests/cluster/following", "a read-only server that follows a bucket, and its promotion"),
    ("suite forwarding", "tests/cluster/forwarding", "queries on members that lack their tables and views"),
    ("suite franz-go", "tests/suites/franz-go", "the published tests of franz-go"),
    ("suite help-examples", "tests/docs/help-examples", "the examples of all help pages"),
    ("suite image", "packaging/check-image", "builds the container image, and runs it with Podman; needs root"),
    ("suite kurrentdb-go", "tests/suites/kurrentdb-go", "the published tests of KurrentDB's Go client"),
    ("suite large", "tests/large/run", "a captured table of 50 million rows with views and a sink, through kills"),
    ("suite leases", "tests/cluster/leases", "sinks and watermarks on serving members, and after a promotion"),
    ("suite librdkafka", "tests/suites/librdkafka", "the published tests of librdkafka"),
    ("suite lint", "tests/lint/run", "the linters find errors in new Python and TypeScript files"),
    ("suite migrations", "tests/migrations/run", "changes of schemas, under views, policies and replicas"),
    ("suite model", "tests/model/run", "random operations on the whole program, compared with PostgreSQL"),
    ("suite limits", "tests/limits/run", "each stated limit, and the most expensive statements beside another user"),
    ("suite monitoring", "tests/monitoring/run", "the alert rules and the dashboard with a real Prometheus"),
    ("suite orms", "tests/orms/run", "Django, SQLAlchemy, Prisma, Drizzle and pg_dump, compared with PostgreSQL"),
    ("suite placement", "tests/cluster/placement", "places and moves tables, views and sinks among real members"),
    ("suite production", "tests/soak/production", "an hour of kills, a promotion and a restore; needs root"),
    ("suite promises", "tests/promises/run", "holds, hidden data, row locks and queues behave as in the original"),
    ("suite promotion", "tests/cluster/promotion", "promotes standbys, and lets the lost region return"),
    ("suite packaging", "packaging/check", "the packages and the manifests for one node"),
    ("suite packaging-chart", "packaging/check-chart", "upgrades, backups and regions of the Helm chart, as processes"),
    ("suite packaging-cluster", "packaging/check-cluster", "the Helm chart and the Compose file for three members"),
    ("suite postgres-regression", "tests/suites/postgres", "the queries of PostgreSQL's regression suite"),
    ("suite postgres-versions", "tests/postgres/run", "change capture from other versions of PostgreSQL"),
    ("suite properties", "tests/suites/properties", "each property test with many seeds"),
    ("suite random-queries", "tests/suites/random-queries", "random queries and views, compared with PostgreSQL"),
    ("suite rust", "tests/suites/rust", "all Rust tests, also those that need librdkafka, other servers or much time"),
    ("suite sinks", "tests/sinks/run", "every sink against its real server"),
    ("suite soak", "tests/soak/run", "an application for 30 minutes, with faults"),
    ("suite sources", "tests/sources/run", "sources against real servers"),
    ("suite sqllogictest", "tests/suites/sqllogictest", "the SQL test scripts of other databases"),
    ("suite tenants", "tests/tenants/run", "hostile users, who must not reach or stop other users"),
    ("suite tutorials", "tests/docs/run", "the commands of the README and the tutorials"),
    ("suite upgrade", "tests/upgrade/run", "the program of release 0.3 runs the model test, and the current one takes over"),

    ("bench overview", "bench/overview", "the parts that the first tables of bench/README.md show"),
    ("bench build", "bench/build", "the time of a build from an empty directory"),
    ("bench analytics", "bench/analytics", "product analytics over captured events, compared with DuckDB and PostgreSQL"),
    ("bench breadth", "bench/breadth", "many ordinary operations through each interface, compared with PostgreSQL"),
    ("bench capture", "bench/capture", "the PostgreSQL source, compared with Debezium"),
    ("bench cluster", "bench/cluster", "three members, compared with Apache Kafka"),
    ("bench compaction", "bench/compaction", "the speed of compaction, and its effect on writers"),
    ("bench compare", "bench/compare", "one node, compared with Apache Kafka"),
    ("bench compare-events", "bench/compare-events", "the event store, compared with PostgreSQL, Redis and UmaDB"),
    ("bench console", "bench/console", "the pages of the console on a large node"),
    ("bench functions", "bench/functions", "functions in JavaScript, compared with SQL and Kafka Streams"),
    ("bench groups", "bench/groups", "rebalances of a large consumer group"),
    ("bench limited-disk", "bench/limited-disk", "sustained writes to a slow disk, compared with Apache Kafka"),
    ("bench limits", "bench/limits", "whether the cost of input grows evenly up to each stated limit"),
    ("bench load", "bench/load", "COPY, `daybook load` and schema validation"),
    ("bench otlp", "bench/otlp", "spans received with OTLP"),
    ("bench partitions", "bench/partitions", "a node with many partitions"),
    ("bench recursion", "bench/recursion", "a recursive view, compared with differential dataflow"),
    ("bench restore", "bench/restore", "the cost of restore points, backups, a new disk and a restore"),
    ("bench scale", "bench/scale", "throughput and storage of 3, 6 and 9 members"),
    ("bench search", "bench/search", "searches by text and by vector, compared with PostgreSQL and OpenSearch"),
    ("bench scans", "bench/scans", "TPC-H and other scans, compared with DuckDB and PostgreSQL"),
    ("bench security", "bench/security", "the cost of TLS, sign-ins and access rules"),
    ("bench serving", "bench/serving", "the queries of three serving members and of one; needs root"),
    ("bench short-queries", "bench/short-queries", "reads by keys and pages under a row policy, compared with PostgreSQL"),
    ("bench sinks", "bench/sinks", "the PostgreSQL and Redis sinks"),
    ("bench sources", "bench/sources", "the MySQL and Kafka sources"),
    ("bench stalls", "bench/stalls", "how long the largest requests delay other writers"),
    ("bench standby", "bench/standby", "whether a slow or cut link to the standbys delays writers"),
    ("bench stored", "bench/stored", "a large captured table, compared with PostgreSQL"),
    ("bench replica", "bench/replica", "the cost of captured tables, compared with a logical replica"),
    ("bench subscribers", "bench/subscribers", "10,000 subscribers with their own keys"),
    ("bench tables", "bench/tables", "views, compared with Kafka Streams and PostgreSQL"),
    ("bench transactions", "bench/transactions", "transactions, compared with Apache Kafka"),
    ("bench views", "bench/views", "views, compared with Flink"),
    ("bench report", "bench/report", "write the recorded results into bench/README.md"),
];

/// Prefixes of the `NAME=value` pairs that `cargo run` sets for this program, partly from `.cargo/config.toml`.
///
/// Some suites compile other projects. With these variables, Cargo would rebuild crates, and `make` would omit parts.
const CARGO_VARIABLES: [&str; 4] = ["CARGO_PKG_", "CARGO_MANIFEST_", "CXX=cc", "GNUMAKEFLAGS=LIBSUBDIRS"];

/// The script that the first arguments name, and the remaining arguments.
pub fn find<'a>(arguments: &'a [&'a str]) -> Option<(&'static str, &'a [&'a str])> {
    TASKS.iter().find_map(|(name, script, _)| {
        let words: Vec<&str> = name.split(' ').collect();
        arguments.starts_with(&words).then(|| (*script, &arguments[words.len()..]))
    })
}

/// Replaces this process with the script, so that it receives signals directly. Returns only after a failure.
pub fn exec(root: &Path, script: &str, arguments: &[&str]) -> io::Error {
    match command(root, script) {
        Ok(mut command) => command.args(arguments).exec(),
        Err(error) => error,
    }
}

/// `.ci/steps.sh` sets the same variables, because its steps cannot wait for Cargo's lock.
fn command(root: &Path, script: &str) -> io::Result<Command> {
    let mut command = Command::new(root.join(script));
    for (name, value) in env::vars_os() {
        let pair = format!("{}={}", name.display(), value.display());
        if CARGO_VARIABLES.iter().any(|prefix| pair.starts_with(prefix)) {
            command.env_remove(name);
        }
    }

    let mut path = root.join("target/tools/bin").into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    command.env("PATH", path).env("PYTHONPATH", root.join("tests"));

    // Some scripts change their directory.
    if let Some(program) = env::var_os("DAYBOOK") {
        command.env("DAYBOOK", path::absolute(program)?);
    }
    Ok(command)
}

pub fn check(tree: &Tree) -> Vec<Finding> {
    compare(tree, TASKS)
}

fn compare(tree: &Tree, tasks: &[Task]) -> Vec<Finding> {
    let scripts: Vec<&str> = tasks.iter().map(|(_, script, _)| *script).collect();
    let mut findings = Vec::new();
    for script in scripts.iter().filter(|script| !tree.has(script)) {
        findings.push(Finding::new(TABLE_FILE, 0, format!("the script {script} does not exist")));
    }
    for path in tree.paths.iter().filter(|path| is_script(path) && !scripts.contains(&path.as_str())) {
        findings.push(Finding::new(path, 0, format!("add this script to the table in {TABLE_FILE}")));
    }
    findings
}

/// A suite or a benchmark is a file without an extension in one of these places.
fn is_script(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    matches!(parts[..], ["bench", name] | ["tests", _, name] if !name.contains('.'))
}
