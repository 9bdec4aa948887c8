//! Runs in which the seed chooses the settings and a sequence of overlapping faults.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use daybook_test_harness::disk::FaultPoint;
use daybook_types::NodeId;
use daybook_wal::SyncPolicy;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::cluster::clocks::DAY_MS;
use crate::cluster::damage::{Damage, Files, damage, scrub};
use crate::cluster::operator::Cluster;
use crate::cluster::run::{chance, pick, random, seeds, simulate, sleep_ms, trace, within};
use crate::cluster::scenarios::{lose_synced_writes, write_for_a_moment};
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Link, Machine, Settings};

const SEEDS: u64 = 40;
/// Failures after which no more seeds are started.
const FAILURES_MAX: usize = 10;
/// More terms than this for each fault count as an election storm.
const TERMS_PER_FAULT_MAX: u64 = 3;

/// Events of the trace that a few hundred seeds must reach; otherwise the runs have become too easy.
const COVERAGE: [&str; 10] = [
    "leads in term 3",
    "has crashed: PowerCut",
    "has failed",
    "has an incomplete log",
    "finds damage while it runs",
    "has a clock error",
    "installs a snapshot",
    "a majority is connected",
    "an unanswered append was stored",
    "transactions were committed and aborted",
];

#[test]
fn random_faults_break_no_guarantee() {
    run_seeds(SEEDS, &COVERAGE, random_run);
}

/// Runs `default_count` seeds on all processors, and counts the runs whose trace has each event of `coverage`.
pub fn run_seeds(default_count: u64, coverage: &[&str], run: impl AsyncFn() + Sync) {
    let left = Mutex::new(seeds(default_count));
    let failed = Mutex::new(Vec::new());
    let reached = Mutex::new(vec![0; coverage.len()]);
    let next = || left.lock().next().filter(|_| failed.lock().len() < FAILURES_MAX);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let report = simulate(seed, run());
                    for (count, event) in reached.lock().iter_mut().zip(coverage) {
                        *count += usize::from(report.trace.iter().any(|line| line.contains(event)));
                    }
                    if report.violation.is_some() {
                        println!("{report}");
                        failed.lock().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    for (count, event) in reached.into_inner().into_iter().zip(coverage) {
        println!("{count:>6} runs: {event}");
        assert!(count > 0 || seeds(default_count).count() < 200, "no run reached: {event}");
    }
}

/// In this run, an empty member joins a leader that has purged only the entry at LSN 0.
#[test]
fn a_member_that_lacks_only_the_first_entry_pulls_a_snapshot() {
    let report = simulate(8583, random_run());
    assert!(report.violation.is_none(), "{report}");
}

/// In this run, the leader purges the range that it is still sending to a member, which then installs a snapshot.
#[test]
fn replication_continues_after_its_range_was_purged() {
    let report = simulate(15_197, random_run());
    assert!(report.violation.is_none(), "{report}");
}

pub async fn random_run() {
    let settings = Settings {
        voters: pick(&[3, 3, 5]),
        sync: if chance(25) { SyncPolicy::Os } else { SyncPolicy::Always },
        segment_bytes: pick(&[4096, 65_536]),
        checkpoint_wal_bytes: pick(&[3000, 8000, 1 << 20]),
        log_keep_bytes: pick(&[0, 2000, 1 << 20]),
        ..Settings::default()
    };
    let cluster = Cluster::start(settings).await;
    let workload = Workload::start(&cluster, 4000).await;
    let mut faults = Faults { cluster: cluster.clone(), workload: workload.clone(), change: None };
    let first_term = cluster.term();
    let count = if chance(5) { 25 } else { random(3..9) };
    for _ in 0..count {
        workload.burst();
        sleep_ms(random(0..20)).await;
        faults.inject().await;
        if chance(30) {
            until_next_election(&cluster).await;
            continue;
        }
        sleep_ms(random(0..pick(&[30, 300, 3000]))).await;
        if chance(40) && faults.majority_is_connected() {
            trace("a majority is connected");
            cluster.progress().await;
        }
        faults.recover().await;
    }
    faults.end().await;
    workload.finish().await;
    let term = cluster.term();
    assert!(term.0 - first_term.0 <= count * TERMS_PER_FAULT_MAX, "election storm: term {term} after {count} faults");
}

/// Lets the next fault meet an election in progress, if one begins soon.
async fn until_next_election(cluster: &Cluster) {
    let term = cluster.term();
    let begun = async {
        while cluster.term() <= term {
            sleep_ms(20).await;
        }
    };
    within(3500, begun).await;
}

struct Faults {
    cluster: Arc<Cluster>,
    workload: Arc<Workload>,
    /// The latest change of members. It continues during later faults.
    change: Option<JoinHandle<()>>,
}

impl Faults {
    async fn inject(&mut self) {
        let cluster = self.cluster.clone();
        let target = cluster.leader().filter(|_| chance(55)).unwrap_or_else(|| pick(&cluster.machines()));
        match random(0..29) {
            0..7 => self.disturb_network(&target),
            7..11 => target.crash_after(random(0..30), self.crash_kind()).await,
            11 => {
                if let Some(running) = target.running() {
                    tokio::spawn(async move { running.control.checkpoint().await });
                }
                target.crash_after(random(0..30), self.crash_kind()).await;
            }
            12 => {
                target.crash(Crash::Kill).await;
                target.start(&cluster);
                target.crash_after(random(0..12), self.crash_kind()).await;
            }
            13 => {
                // Without slow disks, an acknowledgement before its fsync would rarely lose a write.
                cluster.machines().iter().for_each(|machine| machine.delay_syncs(pick(&[20, 300])));
                sleep_ms(random(0..50)).await;
                let is_power_cut = cluster.settings.sync == SyncPolicy::Always && chance(70);
                for machine in cluster.machines() {
                    machine.crash(if is_power_cut { Crash::PowerCut } else { self.crash_kind() }).await;
                }
                cluster.repair().await;
            }
            14 => {
                within(pick(&[5, 5000]), target.stop()).await;
                target.crash(Crash::Kill).await;
            }
            15..17 => target.delay_syncs(pick(&[20, 300, u64::MAX])),
            17 if cluster.settings.sync == SyncPolicy::Always
                && target.running().is_some()
                && !target.may_have_forgotten() =>
            {
                let point = pick(&[FaultPoint::Write, FaultPoint::Sync, FaultPoint::Name]);
                target.trace(format_args!("gets a disk error: {point:?}"));
                let mut state = target.state.lock();
                state.may_fail = true;
                // A failed write can leave a part of the witness.
                state.was_ever_damaged |= matches!(point, FaultPoint::Write);
                state.disk.fail_after(point, random(0..4), ErrorKind::Other);
            }
            17..20 => {
                if let Some(leader) = cluster.leader() {
                    let control = leader.up().control;
                    let to = chance(70).then(|| pick(&cluster.voters()).id);
                    leader.trace(format_args!("transfers leadership to {:?}", to.map(|to| to.node.0)));
                    tokio::spawn(async move { control.transfer_leadership(to).await });
                }
            }
            20..23 => self.change_members(&target),
            23 if chance(50) => {
                self.end().await;
                lose_synced_writes(&cluster, &self.workload).await;
            }
            25.. => self.damage(&target).await,
            _ => {
                trace("all machines are suspended, and their timers expire together");
                tokio::time::advance(Duration::from_millis(random(500..5000))).await;
            }
        }
        if chance(30) {
            // Only one clock is wrong at a time.
            match cluster.machines().iter().find(|machine| machine.has_wrong_clock()) {
                Some(wrong) => wrong.set_clock_error(0),
                None => {
                    target.set_clock_error(pick(&[1, 1, -1]) * random(1..pick(&[30_000, 30 * DAY_MS as u64])) as i64)
                }
            }
        }
    }

    /// Damages one member at a time.
    async fn damage(&self, target: &Machine) {
        let earlier = Files::of(target);
        write_for_a_moment(&self.workload).await;
        let is_voter = self.cluster.voters().iter().any(|voter| voter.id == target.id);
        let has_started = target.running().is_some_and(|running| running.shard.status().borrow().caught_up);
        if !is_voter || !has_started || target.state.lock().may_fail || self.any_may_have_forgotten() {
            return;
        }

        if chance(25) {
            damage(target, Damage::Flip, &pick(&Files::of(target).paths()), &earlier);
            scrub(target);
        } else {
            target.crash(Crash::Kill).await;
            damage(target, pick(&Damage::ALL), &pick(&Files::of(target).paths()), &earlier);
        }
    }

    fn any_may_have_forgotten(&self) -> bool {
        self.cluster.machines().iter().any(|machine| machine.may_have_forgotten())
    }

    fn disturb_network(&self, target: &Machine) {
        let network = &self.cluster.network;
        let all = self.cluster.nodes();
        let node = [target.id.node];
        let link = pick(&[Link::Cut, Link::Cut, Link::Stalled, Link::Slow, Link::Lossy]);
        if chance(30) {
            target.trace("has its connections reset");
            network.close_connections(target.id);
        }
        match random(0..6) {
            0 => network.set_both_ways(&node, &all, link),
            1 => network.set(&node, &all, link),
            2 => network.set(&all, &node, link),
            3 => network.set_both_ways(&node, &[pick(&all), pick(&all)], link),
            4 => network.set(&all, &all, Link::Lossy),
            _ => {
                let (one, other): (Vec<NodeId>, Vec<NodeId>) =
                    all.iter().partition(|other| node == [**other] || chance(30));
                network.set_both_ways(&one, &other, link);
            }
        }
    }

    /// With `wal.sync=os`, acknowledged writes are only safe while a minority has lost power.
    fn crash_kind(&self) -> Crash {
        let is_safe = self.cluster.settings.sync == SyncPolicy::Always || !self.any_may_have_forgotten();
        if is_safe && chance(60) { Crash::PowerCut } else { Crash::Kill }
    }

    /// Replaces `target`, or changes between three and five voters.
    fn change_members(&mut self, target: &Machine) {
        if self.is_changing() {
            return;
        }
        let cluster = self.cluster.clone();
        let count = pick(&[3, 3, 5]);
        let mut voters = cluster.voters();
        voters.retain(|voter| voter.id != target.id);
        voters.resize_with(count, || cluster.add_machine());
        self.change = Some(tokio::spawn(async move { cluster.change_voters(voters).await }));
    }

    fn is_changing(&self) -> bool {
        self.change.as_ref().is_some_and(|change| !change.is_finished())
    }

    /// Whether a majority of the voters works and has no network fault within it, whatever the others do.
    fn majority_is_connected(&self) -> bool {
        let voters = self.cluster.voters();
        let works = |voter: &Machine| {
            let is_intact = voter.running().is_some() && !voter.may_have_forgotten();
            let state = voter.state.lock();
            is_intact && state.sync_delay_ms < 100 && !state.may_fail
        };
        let is_majority = |set: u32| {
            let members = || (0..voters.len()).filter(|number| set & (1 << number) != 0).map(|number| &voters[number]);
            let reaches_all = |one: &Machine| {
                members().all(|other| self.cluster.network.faults(one.id.node, other.id.node).is_empty())
            };
            members().count() > voters.len() / 2 && members().all(|member| works(member) && reaches_all(member))
        };
        !self.is_changing() && (0..1 << voters.len()).any(is_majority)
    }

    /// Ends all, some or none of the faults.
    async fn recover(&self) {
        match random(0..5) {
            0 => self.cluster.repair().await,
            1 => self.cluster.network.heal(),
            2 => self.cluster.machines().iter().for_each(|machine| machine.start(&self.cluster)),
            _ => {}
        }
    }

    async fn end(&mut self) {
        self.cluster.repair().await;
        if let Some(change) = self.change.take() {
            self.cluster.expect("the change of members ends", change).await.unwrap();
        }
    }
}
