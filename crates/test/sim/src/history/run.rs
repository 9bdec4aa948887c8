//! A shard on a disk that can lose power.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use daybook_event_store::IndexBuilder;
use daybook_handle::{Order, Services, ShardHandle};
use daybook_record::{BatchHeader, STAMP_BYTES, stamp};
use daybook_shard::{Shard, ShardOptions, Storage, StorageOptions};
use daybook_state::apply::ShardState;
use daybook_state::partition::TransactionOutcome;
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{LeaderEpoch, NodeId, Offset, PartitionId, Position, ShardId, StreamVersion, TopicId};
use daybook_wal::{Options as WalOptions, SyncPolicy};
use daybook_world::{Disk, RealClock};
use tempfile::TempDir;

use crate::history::journal::{Journal, Journaled};
use crate::history::workload::Acknowledged;

/// The files of one shard, and the shard when it runs.
pub struct Machine {
    pub disk: FaultDisk,
    /// The index store uses the real disk. Its committed data is durable, and uncommitted data is absent.
    index: TempDir,
    pub journal: Journal,
    pub sync: SyncPolicy,
}

/// A running shard.
pub struct Running {
    pub log: Shard,
    pub shard: ShardHandle,
    pub derived: Journaled,
    services: Services,
}

impl Default for Machine {
    fn default() -> Self {
        let index = TempDir::new().expect("a temporary directory can be made");
        Self { disk: FaultDisk::new(), index, journal: Journal::default(), sync: SyncPolicy::Always }
    }
}

impl Machine {
    /// Starts the shard on what the disk holds. Small files and checkpoints, so that a short run sees many.
    pub async fn start(&self, checkpoint_wal_bytes: u64) -> Running {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let wal = WalOptions {
            segment_bytes: 128 * 1024,
            first_segment_bytes: 32 * 1024,
            spare_segments_max: 1,
            sync: self.sync,
        };
        let options = StorageOptions { wal, kv: daybook_kv::Options::default() };
        let storage = Storage::open(&disk, self.index.path(), Path::new("shard-0"), options).expect("the shard opens");
        let state = ShardState::restore(&storage.kv).expect("the checkpoint is readable");
        let shard = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
        let derived = self.journal.over(state);
        let options = ShardOptions {
            node: NodeId(1),
            shard: ShardId(0),
            in_flight_bytes_max: 1024 * 1024,
            checkpoint_wal_bytes,
            checkpoint_interval: Duration::from_secs(3600),
        };
        let log = Shard::start(storage, derived.clone(), Arc::new(RealClock), options).await.expect("the shard starts");
        let shard = shard.connected(log.sender(), log.status());
        let mut services = Services::new(shard.clone());
        services.add(IndexBuilder);
        Running { log, shard, derived, services }
    }

    /// Simulates a power failure under a running shard, leaving the disk for the next start.
    pub async fn cut_power(&mut self, running: Running, seed: u64) {
        self.disk = self.disk.power_cut(seed);
        // The old threads must end before the index store is reopened, because it is not on the simulated disk.
        running.stop().await;
    }
}

impl Running {
    /// Waits until no index is being built, so that nothing changes by itself any more.
    pub async fn settle(&self) {
        let mut building = self.shard.streams().building();
        building.wait_for(|building| !building).await.expect("the index outlives its waiters");
    }

    /// An orderly stop.
    pub async fn stop(self) {
        let Self { log, shard, derived, services } = self;
        services.stop().await;
        log.stop().await;
        drop((shard, derived));
    }

    /// Checks all invariants while the shard is idle.
    pub fn check(&self, journal: &Journal, acknowledged: &Acknowledged) {
        let live = self.derived.state.lock().digest();
        assert_eq!(live, journal.replay(live.lsn()), "replaying the log gives another state:\n{live}");
        let stored = self.read_everything();
        self.check_streams(&stored);
        for ((partition, offset), content) in &acknowledged.appends {
            if acknowledged.maybe_deleted.contains(&partition.topic) {
                continue;
            }
            // Trimmed records may be missing.
            if self.shard.partition(*partition).is_some_and(|ends| *offset < ends.start_offset) {
                continue;
            }
            let found = stored.get(&(*partition, *offset));
            assert_eq!(found, Some(content), "partition {partition} has lost or changed the batch at {offset}");
            if let Some(commits) = acknowledged.decided.ended.get(&(*partition, *offset)) {
                let header = BatchHeader::read(&whole(*offset, content)).expect("the batch is readable");
                let is_aborted = self.is_aborted(*partition, &header);
                assert_eq!(
                    is_aborted, !commits,
                    "the transaction marker at {offset} of {partition} has a different outcome"
                );
            }
        }
    }

    fn is_aborted(&self, partition: PartitionId, header: &BatchHeader) -> bool {
        let log = self.shard.log(partition).expect("the partition is there");
        log.fate(header.producer_id, header.base_offset) == TransactionOutcome::Aborted
    }

    /// Checks the stream index against the records. Every record of an indexed topic appears once, except markers and
    /// aborted records. Versions are gapless, and each stream ends at its last record.
    fn check_streams(&self, stored: &BTreeMap<(PartitionId, Offset), Bytes>) {
        let index = self.shard.streams();
        let is_whole = |topic: TopicId| {
            let catalog = self.shard.catalog();
            let partitions = catalog.topic_by_id(topic).into_iter().flat_map(|topic| topic.partition_ids());
            partitions.filter_map(|id| self.shard.partition(id)).all(|ends| ends.start_offset == Offset(0))
        };
        // The index still contains trimmed records, but the files do not.
        let ready = |topic| index.topic(topic).is_some_and(|topic| topic.is_ready()) && is_whole(topic);
        let mut indexed: BTreeMap<(PartitionId, Offset), Option<StreamVersion>> = BTreeMap::new();
        let mut at = Position(0);
        loop {
            let found = index.located(at, Order::Ascending, 100).expect("the index is readable");
            let Some(last) = found.last() else { break };
            for (number, located) in found.iter().enumerate() {
                assert_eq!(located.position, at.plus(number as u64), "positions have a gap");
                if let Some(partition) = located.partition_id().filter(|id| ready(id.topic)) {
                    let before = indexed.insert((partition, located.offset), located.version);
                    assert_eq!(before, None, "a record appears twice in the index");
                }
            }
            at = last.position.next();
        }
        let mut streams: BTreeMap<(TopicId, Bytes), Vec<StreamVersion>> = BTreeMap::new();
        for ((partition, base), content) in stored.iter().filter(|((partition, _), _)| ready(partition.topic)) {
            let batch = whole(*base, content);
            let header = BatchHeader::read(&batch).expect("the batch is readable");
            // Markers and aborted records from when the topic accepted transactions are not events.
            if header.is_control() || header.is_transactional() && self.is_aborted(*partition, &header) {
                continue;
            }
            for record in daybook_record::records(&batch).expect("the batch is readable") {
                let record = record.expect("the record is readable");
                let version = indexed.remove(&(*partition, record.offset)).expect("every record is in the index");
                if let Some(key) = record.key {
                    let version = version.expect("a record with a key has a version");
                    streams.entry((partition.topic, key)).or_default().push(version);
                }
            }
        }
        assert!(indexed.is_empty(), "the index refers to missing records: {indexed:?}");
        for ((topic, name), mut versions) in streams {
            versions.sort();
            let expected: Vec<StreamVersion> = (0..versions.len() as u64).map(StreamVersion).collect();
            assert_eq!(versions, expected, "versions of {name:?} have gaps");
            let stream = index.stream(topic, &name).expect("the index is readable").expect("the stream is known");
            assert_eq!(stream.next, StreamVersion(versions.len() as u64));
            let locations =
                index.locations(topic, &name, StreamVersion(0), stream.next).expect("the index is readable");
            assert_eq!(locations.len(), versions.len());
        }
    }

    /// Every batch of every partition by its base offset, without the bytes that the log sets.
    pub fn read_everything(&self) -> BTreeMap<(PartitionId, Offset), Bytes> {
        let mut all = BTreeMap::new();
        for topic in self.shard.catalog().topics() {
            for partition in topic.partition_ids() {
                let ends = self.shard.partition(partition).expect("a listed partition exists");
                let mut next = ends.start_offset;
                while next < ends.end_offset {
                    let fetched = self.shard.read(partition, next, 64 * 1024, true).expect("the partition is readable");
                    for batch in daybook_record::batches(fetched.to_bytes().expect("the files are readable")) {
                        let (header, bytes) = batch.expect("whole batches are read");
                        if header.is_control() {
                            daybook_record::verify(&bytes).expect("no marker is damaged");
                        } else {
                            daybook_record::check(&bytes).expect("no batch is damaged");
                        }
                        // A start may lie within a batch.
                        let is_next = header.base_offset == next || next == ends.start_offset;
                        assert!(is_next && header.next_offset() > next, "offsets of {partition} have a gap");
                        next = header.next_offset();
                        all.insert((partition, header.base_offset), bytes.slice(STAMP_BYTES..));
                    }
                    assert_eq!(next, fetched.next_offset);
                }
            }
        }
        all
    }
}

/// A batch with the bytes that the log sets.
fn whole(base: Offset, content: &Bytes) -> Bytes {
    let mut whole = BytesMut::zeroed(STAMP_BYTES);
    whole.extend_from_slice(content);
    whole[..STAMP_BYTES].copy_from_slice(&stamp(base, LeaderEpoch(0), content.len() + STAMP_BYTES));
    whole.freeze()
}
