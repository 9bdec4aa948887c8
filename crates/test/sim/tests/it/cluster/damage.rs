//! Damage to the files of consensus: the WAL, the vote and the witness.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use daybook_command::AllocateProducerId;
use daybook_types::Lsn;
use daybook_world::Disk;

use crate::cluster::operator::Cluster;
use crate::cluster::run::{chance, check, random, sleep_ms};
use crate::cluster::scenarios::{under_load, write_for_a_moment};
use crate::cluster::world::{Crash, Link, Machine, Settings, WAL_DIR, WITNESS};

/// Longer than any member waits for a better candidate, or for absent voters after a power failure.
const ALL_WAITS_MS: u64 = 40_000;
const VOTE: &str = "shard-0/wal/hard_state";

#[derive(Clone, Copy, Debug)]
pub enum Damage {
    Flip,
    Shorten,
    Delete,
    OlderCopy,
    DeleteWholeWal,
    OlderWholeWal,
}

impl Damage {
    pub const ALL: [Self; 6] =
        [Self::Flip, Self::Shorten, Self::Delete, Self::OlderCopy, Self::DeleteWholeWal, Self::OlderWholeWal];
}

/// A copy of a member's files.
pub struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    pub fn of(machine: &Machine) -> Self {
        let disk = machine.state.lock().disk.clone();
        let wal = Path::new(WAL_DIR);
        let paths = disk.list(wal).unwrap().into_iter().map(|name| wal.join(name)).chain([WITNESS.into()]);
        Self(paths.filter_map(|path| disk.contents(&path).map(|bytes| (path, bytes))).collect())
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.0.keys().cloned().collect()
    }

    /// Replaces the log and the witness of a stopped member together, which leaves no sign of damage.
    pub fn put_back(&self, machine: &Machine) {
        let disk = machine.state.lock().disk.clone();
        Self::of(machine).0.keys().for_each(|path| disk.remove(path).unwrap());
        self.0.iter().for_each(|(path, bytes)| disk.plant(path, bytes.clone()));
        machine.state.lock().is_damaged = true;
    }

    fn segments(&self) -> Vec<PathBuf> {
        self.paths().into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "wal")).collect()
    }
}

/// Older copies are taken from `earlier`.
pub fn damage(machine: &Machine, damage: Damage, path: &Path, earlier: &Files) {
    // Damage together with a power failure in the second after a write cannot be detected.
    if let Some(wal) = machine.running().and_then(|running| running.wal.upgrade()) {
        wal.sync().unwrap();
    }
    let files = Files::of(machine);
    let disk = machine.state.lock().disk.clone();
    let sync_names = || ["", WAL_DIR].into_iter().for_each(|dir| disk.sync_dir(Path::new(dir)).unwrap());
    files.0.keys().for_each(|path| disk.open(path).unwrap().sync_data().unwrap());
    sync_names();

    // The sync can have renamed the file.
    let Some(bytes) = files.0.get(path) else { return };
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
    let byte = if chance(50) { last } else { random(0..last + 1) };
    machine.trace(format_args!("gets damage: {damage:?}, {}, byte {byte}", path.display()));

    match (damage, earlier.0.get(path)) {
        (Damage::Flip, _) => _ = disk.flip_bit(path, byte, random(0..8) as u8),
        (Damage::Shorten, _) => disk.plant(path, bytes[..byte as usize].to_vec()),
        (Damage::OlderCopy, Some(older)) => disk.plant(path, older.clone()),
        (Damage::Delete | Damage::OlderCopy, _) => disk.remove(path).unwrap(),
        (Damage::DeleteWholeWal | Damage::OlderWholeWal, _) => {
            files.0.keys().filter(|path| path.starts_with(WAL_DIR)).for_each(|path| disk.remove(path).unwrap());
        }
    }
    sync_names();
    if matches!(damage, Damage::OlderWholeWal) {
        let older = earlier.0.iter().filter(|(path, _)| path.starts_with(WAL_DIR));
        older.for_each(|(path, bytes)| disk.plant(path, bytes.clone()));
    }

    let mut state = machine.state.lock();
    state.is_damaged = true;
    state.was_ever_damaged = true;
}

/// Verifies the WAL of a running member, as the background scrub does. Returns whether it is damaged.
pub fn scrub(machine: &Machine) -> bool {
    let Some(wal) = machine.running().and_then(|running| running.wal.upgrade()) else { return false };
    let mut from = Lsn(0);
    while let Some((next, _)) = wal.verify(from, 1024) {
        from = next;
    }

    wal.damaged().inspect(|_| machine.trace("finds damage while it runs")).is_some()
}

/// All entries, including the changes of members, are only in the WAL.
fn without_checkpoints() -> Settings {
    Settings { checkpoint_wal_bytes: 1 << 20, ..Settings::default() }
}

#[test]
fn a_member_that_lost_entries_does_not_elect_one_that_lacks_them() {
    for kind in Damage::ALL {
        check(async || {
            let cluster = Cluster::start(without_checkpoints()).await;
            let [founder, second, stale] = cluster.roles().await;
            let (damaged, intact) = if chance(50) { (founder, second) } else { (second, founder) };
            let earlier = Files::of(&damaged);
            stale.crash(Crash::Kill).await;
            cluster.progress().await;

            tokio::join!(damaged.crash(Crash::Kill), intact.crash(Crash::Kill));
            damage(&damaged, kind, Files::of(&damaged).segments().last().unwrap(), &earlier);
            stale.start(&cluster);
            // The second start finds a log that is valid again.
            for wait_ms in [100, ALL_WAITS_MS] {
                damaged.crash(Crash::PowerCut).await;
                damaged.start(&cluster);
                sleep_ms(wait_ms).await;
            }
            // Only a flip in a header leaves all entries readable.
            assert!(cluster.leader().is_none() || matches!(kind, Damage::Flip));

            intact.start(&cluster);
            cluster.converge().await;
            intact.crash(Crash::Kill).await;
            cluster.progress().await;
        });
    }
}

#[test]
fn two_members_without_their_logs_wait_for_the_third() {
    check(async || {
        let (cluster, workload) = under_load(without_checkpoints()).await;
        workload.stop().await;
        cluster.converge().await;
        let [founder, second, intact] = cluster.roles().await;
        tokio::join!(founder.crash(Crash::Kill), second.crash(Crash::Kill), intact.crash(Crash::Kill));

        for machine in [founder, second] {
            let files = Files::of(&machine);
            damage(&machine, Damage::Delete, &files.segments()[0], &files);
            machine.start(&cluster);
        }
        sleep_ms(ALL_WAITS_MS).await;

        assert!(cluster.leader().is_none());
        workload.finish().await;
    });
}

#[test]
fn a_lost_vote_is_restored_from_its_copy() {
    for kind in [Damage::Flip, Damage::Shorten, Damage::Delete, Damage::OlderCopy] {
        check(async || {
            let cluster = Cluster::start(Settings::default()).await;
            let [leader, successor, voter] = cluster.roles().await;
            let earlier = Files::of(&voter);
            let path = Path::new(VOTE);
            leader.up().control.transfer_leadership(Some(successor.id)).await.unwrap();
            cluster.converge().await;

            cluster.isolate(&voter, Link::Cut);
            voter.crash(Crash::PowerCut).await;
            let before = Files::of(&voter);
            damage(&voter, kind, path, &earlier);
            voter.start(&cluster);
            sleep_ms(100).await;

            assert_eq!(Files::of(&voter).0[path], before.0[path]);
        });
    }
}

#[test]
fn two_members_continue_after_a_power_failure_of_all() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [first, second, third] = cluster.roles().await;
        tokio::join!(first.crash(Crash::PowerCut), second.crash(Crash::PowerCut), third.crash(Crash::PowerCut));

        second.start(&cluster);
        third.start(&cluster);
        cluster.progress().await;
        workload.finish().await;
    });
}

#[test]
fn an_undetected_loss_is_harmless_if_all_members_start_together() {
    check(async || {
        let cluster = Cluster::start(without_checkpoints()).await;
        let [intact, reverted, stale] = cluster.roles().await;
        let earlier = Files::of(&reverted);
        stale.crash(Crash::Kill).await;
        cluster.progress().await;

        tokio::join!(intact.crash(Crash::Kill), reverted.crash(Crash::Kill));
        for kind in [Damage::OlderWholeWal, Damage::OlderCopy] {
            damage(&reverted, kind, Path::new(WITNESS), &earlier);
        }
        cluster.repair().await;

        let [leader] = cluster.roles().await;
        assert_eq!(leader.id, intact.id);
    });
}

#[test]
fn a_running_member_replaces_a_damaged_file() {
    for (voters, kind) in [(1, Damage::Flip), (3, Damage::Shorten), (3, Damage::Delete), (1, Damage::OlderCopy)] {
        check(async || {
            let cluster = Cluster::start(Settings { voters, ..without_checkpoints() }).await;
            let [leader] = cluster.roles().await;
            let earlier = Files::of(&leader);
            cluster.progress().await;

            damage(&leader, kind, &earlier.segments()[0], &earlier);
            assert!(scrub(&leader));
            cluster.until("the file is replaced", || !scrub(&leader)).await;

            leader.crash(Crash::PowerCut).await;
            leader.state.lock().was_ever_damaged = false;
            leader.start(&cluster);
            cluster.converge().await;
            cluster.progress().await;
        });
    }
}

#[test]
fn a_damaged_entry_that_is_not_applied_is_repaired_by_a_restart() {
    check(async || {
        let cluster = Cluster::start(without_checkpoints()).await;
        let [leader] = cluster.roles().await;
        cluster.isolate(&leader, Link::Cut);
        let earlier = Files::of(&leader);
        let first_run = leader.up();
        first_run.shard.propose(AllocateProducerId).await.unwrap_err();

        damage(&leader, Damage::OlderCopy, &earlier.segments()[0], &earlier);
        assert!(scrub(&leader));
        cluster.until("it restarts", || !first_run.process.is_alive()).await;

        cluster.network.heal();
        cluster.converge().await;
        assert!(!scrub(&leader));
    });
}

#[test]
fn a_leader_that_cannot_read_an_entry_sends_a_snapshot() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [first, second, lagging] = cluster.roles().await;
        lagging.crash(Crash::Kill).await;
        write_for_a_moment(&workload).await;
        workload.stop().await;
        // After a restart, the missing entries are only on disk.
        for machine in [&second, &first] {
            machine.stop().await;
            machine.start(&cluster);
        }
        cluster.progress().await;

        let [leader] = cluster.roles().await;
        let disk = leader.state.lock().disk.clone();
        Files::of(&leader).segments().iter().for_each(|path| disk.open(path).unwrap().set_len(0).unwrap());
        lagging.start(&cluster);

        cluster.converge().await;
        assert!(lagging.state.lock().snapshots > 0);
        workload.finish().await;
    });
}
