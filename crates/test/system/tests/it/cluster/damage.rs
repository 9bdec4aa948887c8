//! Damage to the files of a member loses nothing, is never served, and is repaired without a command.
//!
//! `DAYBOOK_DAMAGE=all` runs every combination of the table. Any other value selects the combinations whose names contain it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use daybook_test_harness::{Cluster, Launch, Server, eventually, http_get};
use tempfile::TempDir;

use crate::cluster::client::{Ledger, WAIT_MAX, daybook, launch, operate, produce, run_at, sql};

/// Each kind of file: its name, a directory that contains it, and the part of its path that identifies it there. Of several
/// matches, the last in the order of names is used, or the first if the name says "oldest".
const FILES: [(&str, &str, &str); 17] = [
    ("oldest segment", "shard-0/partitions", ".seg"),
    ("newest segment", "shard-0/partitions", ".seg"),
    ("segment index", "shard-0/partitions", ".idx"),
    ("index journal", "shard-0/index", ".jnl"),
    ("index table", "shard-0/index", "/tables/"),
    ("index manifest", "shard-0/index", "/2/v"),
    ("index pointer", "shard-0/index", "/2/current"),
    ("index version", "shard-0/index", "/version"),
    ("view journal", "shard-0/views", "/journal"),
    ("oldest WAL file", "shard-0/wal", ".wal"),
    ("newest WAL file", "shard-0/wal", ".wal"),
    ("vote", "shard-0/wal/hard_state", ""),
    ("witness", "shard-0.witness", ""),
    ("node file", "node.toml", ""),
    ("member file", "member.toml", ""),
    ("member copy", "member.toml.copy", ""),
    ("reserve", "shard-0/reserve", ""),
];
const FAULTS: [Fault; 4] = [Fault::Delete, Fault::Truncate, Fault::Flip, Fault::OlderCopy];
/// The combinations that run by default: one for each way of repair.
const SHORT_FORM: [&str; 6] = [
    "newest segment, Delete, follower",
    "segment index, Flip, running leader",
    "index journal, Truncate, leader",
    "view journal, Flip, follower",
    "newest WAL file, Delete, leader",
    "node file, Flip, follower",
];
const REPLACING: &str = "pulling a snapshot to replace the state";
const POLL_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);
const NODES: [u32; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Delete,
    Truncate,
    Flip,
    OlderCopy,
}

/// Three members with a topic, a stream and a view.
struct Site {
    cluster: Cluster,
    ledger: Ledger,
    payments: u64,
    root: TempDir,
}

#[test]
fn each_kind_of_file_is_repaired_after_each_fault() {
    let selection = std::env::var("DAYBOOK_DAMAGE").ok();
    let is_selected = |name: &str| match selection.as_deref() {
        None => SHORT_FORM.contains(&name),
        Some(part) => part == "all" || name.contains(part),
    };

    let mut site = Site::start("250");
    let mut count = 0;
    for (file, fault) in FILES.into_iter().flat_map(|file| FAULTS.map(|fault| (file, fault))) {
        for role in ["leader", "follower", "running leader"] {
            let name = format!("{}, {fault:?}, {role}", file.0);
            if is_selected(&name) {
                eprintln!("{name}");
                let leader = site.cluster.leader();
                let node = if role == "follower" { leader % 3 + 1 } else { leader };
                site.damage_and_restart(node, file, fault, role == "running leader");
                count += 1;
            }
        }
    }

    assert!(if selection.is_some() { count > 0 } else { count == SHORT_FORM.len() });
    site.verify_offline();
}

/// The scrub does not run, so only the readers can find the damage.
#[test]
fn a_damaged_leader_hands_over_and_damaged_members_repair_each_other() {
    let mut site = Site::start("86400000");
    let leader = site.cluster.leader();
    let obstacle = prevent_repair(&change_amount(site.cluster.launch(leader).data(), 1));
    site.check_consumer();
    assert_ne!(site.cluster.leader(), leader);
    assert!(operate(site.cluster.member(leader), "status").unwrap().contains("damage"));

    for node in NODES {
        change_amount(site.cluster.launch(node).data(), u64::from(node) * 3);
    }
    fs::remove_dir(obstacle).unwrap();
    site.check();
    assert!(site.cluster.members().all(|member| !member.log().contains(REPLACING)));

    // The scrub of a running member has a view rebuilt, and the index store replaced by a snapshot.
    site.cluster.take(3).terminate();
    *site.cluster.launch(3) = site.cluster.launch(3).clone().set("scrub.interval_ms", "200");
    site.cluster.restart(&[3]);
    site.check_at(site.cluster.member(3));
    flip(&find(site.cluster.launch(3).data(), ("", "shard-0/views", "/journal")), 30);
    wait_for_log(site.cluster.member(3), "the stored state is damaged");
    let manifest = find(site.cluster.launch(3).data(), ("", "shard-0/index", "/2/v"));
    flip(&manifest, 0);
    wait_for_log(site.cluster.member(3), "installed a snapshot");
    site.check();
    site.verify_offline();
}

#[test]
fn a_member_takes_a_snapshot_if_the_others_have_compacted_the_damaged_record() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(settings(root.path()).set("cleaner.compaction_interval_ms", "200"), 3);
    let data = cluster.launch(3).data().to_owned();
    let member = cluster.member(1);
    run_at(member, "topic create keyed --partitions 1 --config segment.ms=1 --config min.cleanable.dirty.ratio=0")
        .unwrap();
    sql(member, "CREATE TABLE keyed (id BIGINT) FROM TOPIC keyed FORMAT JSON ENVELOPE APPEND").unwrap();
    for id in 100..103 {
        produce(member, "keyed --key-separator =", &format!("k={}", payments(id..id + 1))).unwrap();
    }
    let wait_compacted = |node| {
        eventually("the compaction", WAIT_MAX, || {
            let rows = sql(cluster.member(node), "SELECT sum(id) FROM keyed")?;
            if rows.contains("203") { Ok(()) } else { Err(rows) }
        });
    };

    let obstacle = prevent_repair(&change_amount(&data, 100));
    run_at(member, "topic alter keyed --config cleanup.policy=compact").unwrap();
    [1, 2].into_iter().for_each(wait_compacted);
    fs::remove_dir(obstacle).unwrap();

    wait_compacted(3);
    wait_for_log(cluster.member(3), REPLACING);
}

#[test]
fn a_single_node_returns_an_error_instead_of_a_changed_record() {
    let root = tempfile::tempdir().unwrap();
    let server = settings(root.path()).start().unwrap();
    produce(&server, "payments", &payments(0..3)).unwrap();
    sql(&server, "CREATE TABLE payments (amount BIGINT) FROM TOPIC payments FORMAT JSON").unwrap();
    change_amount(root.path(), 1);

    eventually("a read from the file", WAIT_MAX, || match sql(&server, "SELECT sum(amount) FROM payments") {
        Ok(rows) if rows.contains("300") => Err(rows),
        answer => Ok(answer.unwrap_err()),
    });
    run_at(&server, "consume payments").unwrap_err();
    wait_for_log(&server, "no intact copy");
    assert_eq!(metric(&server, "daybook_damaged_files"), 1);
}

impl Site {
    fn start(scrub_interval_ms: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(settings(root.path()).set("scrub.interval_ms", scrub_interval_ms), 3);
        let member = cluster.member(1);
        run_at(member, "topic create payments --partitions 1 --config segment.bytes=1048576").unwrap();
        sql(member, "CREATE TABLE payments (id BIGINT, amount BIGINT) FROM TOPIC payments FORMAT JSON").unwrap();
        sql(member, "CREATE MATERIALIZED VIEW amounts AS SELECT id, amount FROM payments").unwrap();

        // More than the members keep of their log, so that a replay cannot repair them.
        let mut site = Self { cluster, ledger: Ledger::default(), payments: 0, root };
        site.write(30);
        site.cluster.members().for_each(|member| site.check_at(member));
        site
    }

    fn write(&mut self, count: u64) {
        let member = self.cluster.member(self.cluster.leader());
        produce(member, "payments --batch-bytes 1KiB", &payments(self.payments..self.payments + count)).unwrap();
        self.payments += count;
        self.ledger.append(member.http());
    }

    fn damage_and_restart(&mut self, node: u32, file: (&str, &str, &str), fault: Fault, is_running: bool) {
        let data = self.cluster.launch(node).data().to_owned();
        let older = self.root.path().join("older");
        let earlier = find(&data, file);
        // The file can be purged meanwhile. It is then not put back either.
        let is_copied = Command::new("cp").arg(&earlier).arg(&older).status().unwrap().success();
        self.write(1);
        wait_in_file(&data, self.payments - 1);

        // An orderly stop stores the views, but would leave nothing in the WAL that matters.
        let stop = |server: Server| if file.0.starts_with("view") { server.terminate() } else { server.kill() };
        if !is_running {
            stop(self.cluster.take(node));
        }
        let path = find(&data, file);
        match fault {
            Fault::Delete => fs::remove_file(path).unwrap(),
            Fault::Truncate => File::options().write(true).open(&path).unwrap().set_len(middle(&path)).unwrap(),
            Fault::Flip => flip(&path, middle(&path)),
            Fault::OlderCopy if is_copied => fs::rename(older, earlier).unwrap(),
            Fault::OlderCopy => fs::write(path, "").unwrap(),
        }

        // The restart shows whether the running member has only hidden the damage.
        if is_running {
            self.wait_healthy(node);
            stop(self.cluster.take(node));
        }
        self.cluster.restart(&[node]);
        self.wait_healthy(node);
    }

    fn wait_healthy(&self, node: u32) {
        let member = self.cluster.member(node);
        let mut passes = metric(member, "daybook_scrub_passes_total");
        self.check_at(member);
        eventually("a whole scrub", WAIT_MAX, || {
            std::thread::sleep(POLL_PAUSE);
            // A restart in place resets the counter.
            let now = metric(member, "daybook_scrub_passes_total");
            passes = passes.min(now);
            if now >= passes + 2 { Ok(()) } else { Err(member.log()) }
        });
        self.cluster.wait_for(&NODES, &[]);

        // Only a healthy member accepts leadership, and only the leader serves consumers.
        eventually("the transfer", WAIT_MAX, || operate(member, &format!("lead {node}")));
        self.check_consumer();
    }

    fn check(&mut self) {
        self.ledger.check(&self.cluster);
        self.cluster.members().for_each(|member| self.check_at(member));
        self.cluster.wait_for(&NODES, &[]);
        self.check_consumer();
    }

    /// A member may refuse a query, but its first answer must be right.
    fn check_at(&self, member: &Server) {
        self.ledger.check_at(member.http());
        for relation in ["payments", "amounts"] {
            let query = format!("SELECT concat('<', sum(id), ' ', sum(amount), '>') AS sums FROM {relation}");
            let rows = eventually(&query, WAIT_MAX, || sql(member, &query));
            assert!(rows.contains(&format!("<{} {}>", (0..self.payments).sum::<u64>(), self.payments * 100)), "{rows}");
        }
    }

    fn check_consumer(&self) {
        let consumed = eventually("all records", WAIT_MAX, || run_at(self.cluster.member(1), "consume payments"));
        assert!(consumed == payments(0..self.payments).trim(), "{} lines", consumed.lines().count());
    }

    fn verify_offline(mut self) {
        self.cluster.terminate();
        for node in NODES {
            daybook(&["log", "verify", "--data", self.cluster.launch(node).data().to_str().unwrap()]).unwrap();
        }
    }
}

fn settings(data: &Path) -> Launch {
    launch(data).set("checkpoint.interval_ms", "200").set("scrub.bytes_per_second_max", "1GiB")
}

fn payments(ids: std::ops::Range<u64>) -> String {
    let note = |id| "x".repeat(if id < 30 { 90_000 } else { 1000 });
    ids.map(|id| format!("{{\"id\":{id},\"amount\":100,\"note\":\"{}\"}}\n", note(id))).collect()
}

/// Turns the amount of a payment into 110, and returns its segment.
fn change_amount(data: &Path, id: u64) -> PathBuf {
    let (path, at) = wait_in_file(data, id);
    flip(&path, at);
    path
}

/// Creates a directory in the place of the temporary file of a repair.
fn prevent_repair(segment: &Path) -> PathBuf {
    let path = segment.with_file_name("repair");
    fs::create_dir(&path).unwrap();
    path
}

/// Returns the segment of a payment, and the position of the second digit of its amount.
fn wait_in_file(data: &Path, id: u64) -> (PathBuf, u64) {
    let text = format!("{{\"id\":{id},\"amount\":1");
    let search = |path: PathBuf| {
        let found = Command::new("grep").args(["-Fboa", &text]).arg(&path).output().unwrap().stdout;
        let at: u64 = String::from_utf8(found).ok()?.split_once(':')?.0.parse().ok()?;
        Some((path, at + text.len() as u64))
    };
    eventually("a checkpoint", WAIT_MAX, || {
        std::thread::sleep(POLL_PAUSE);
        files_in(&data.join("shard-0/partitions")).into_iter().find_map(search).ok_or_else(|| text.clone())
    })
}

fn find(data: &Path, (name, dir, part): (&str, &str, &str)) -> PathBuf {
    let is_match = |path: &PathBuf| match part.strip_prefix('.') {
        Some(extension) => path.extension().is_some_and(|found| found == extension),
        None => path.strip_prefix(data).unwrap().to_str().unwrap().contains(part),
    };
    eventually(name, WAIT_MAX, || {
        let mut paths: Vec<_> = files_in(&data.join(dir)).into_iter().filter(is_match).collect();
        paths.sort_by(|a, b| a.file_name().cmp(&b.file_name()).then(a.cmp(b)));
        if name.contains("oldest") { paths.first() } else { paths.last() }.cloned().ok_or("no such file".to_owned())
    })
}

pub fn files_in(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_in(&entry.path())).collect(),
        Err(_) => Vec::from_iter(path.exists().then(|| path.to_owned())),
    }
}

/// The middle of the content of a file, which can be followed by preallocated zeros.
fn middle(path: &Path) -> u64 {
    const ZEROS: [u8; 4096] = [0; 4096];
    let bytes = fs::read(path).unwrap();
    let pages = bytes.chunks(ZEROS.len()).take_while(|page| **page != ZEROS).count();
    bytes[..bytes.len().min(pages * ZEROS.len())].iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 / 2
}

pub fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

fn wait_for_log(member: &Server, text: &str) {
    eventually(text, WAIT_MAX, || if member.log().contains(text) { Ok(()) } else { Err(member.log()) });
}

fn metric(server: &Server, name: &str) -> u64 {
    let metrics = http_get(server.http(), "/metrics").map(|answer| answer.body).unwrap_or_default();
    metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}
