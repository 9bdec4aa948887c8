//! Apply, checkpoint, recovery and fetch of a whole shard: `cargo bench -p daybook-test-shard`.

mod fixture;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_types::{Lsn, Offset, Term};
use divan::Bencher;
use divan::counter::{BytesCount, ItemsCount};
use tempfile::TempDir;

use crate::fixture::{BATCH_RECORDS, PARTITIONS, RECORD_BYTES, Running, copy, partition, state_and_entry};

fn main() {
    divan::main();
}

const ROUND_BYTES: usize = PARTITIONS as usize * BATCH_RECORDS * RECORD_BYTES;

/// One entry with a batch for each partition.
#[divan::bench]
fn apply(bencher: Bencher<'_, '_>) {
    let (mut state, entry) = state_and_entry();
    let mut lsn = Lsn(2);
    bencher.counter(ItemsCount::new(PARTITIONS as usize)).bench_local(|| {
        lsn = lsn.next();
        if lsn.0.is_multiple_of(512) {
            // Release the content as a checkpoint would, to bound memory. The cost is spread over the entries.
            state.take_checkpoint().appends.into_iter().for_each(|append| (append.on_written)());
        }
        state.apply(EntryId { term: Term(1), lsn }, &entry)
    });
}

/// A checkpoint of `rounds` batches per partition, measured from the stop request until the thread ends.
#[divan::bench(args = [16, 256], sample_count = 10)]
fn checkpoint(bencher: Bencher<'_, '_>, rounds: usize) {
    bencher
        .counter(BytesCount::new(rounds * ROUND_BYTES))
        .with_inputs(|| {
            let dir = TempDir::new().expect("a temporary directory can be made");
            let running = Running::start(dir.path());
            running.fill(rounds);
            (dir, running)
        })
        .bench_local_values(|(dir, running)| {
            running.stop();
            dir
        });
}

/// Startup without a checkpoint, until the whole log is applied.
#[divan::bench(args = [16, 256], sample_count = 10)]
fn recovery(bencher: Bencher<'_, '_>, rounds: usize) {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let running = Running::start(dir.path());
    running.fill(rounds);
    let killed = copy(dir.path());
    bencher
        .counter(BytesCount::new(rounds * ROUND_BYTES))
        .with_inputs(|| copy(killed.path()))
        .bench_local_values(|dir| (Running::start(dir.path()), dir));
    running.stop();
}

/// Picking a mebibyte of records from memory.
#[divan::bench]
fn fetch_hot(bencher: Bencher<'_, '_>) {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let running = Running::start(dir.path());
    running.fill(128);
    bencher.counter(BytesCount::new(1024 * 1024usize)).bench_local(|| {
        running.shard.read(partition(3), Offset(100), 1024 * 1024, true).expect("the partition is readable")
    });
    running.stop();
}

/// Locating 1 MiB of records in a segment file, which sendfile would then send.
#[divan::bench]
fn fetch_cold(bencher: Bencher<'_, '_>) {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let running = Running::start(dir.path());
    running.fill(128);
    running.stop();
    let running = Running::start(dir.path());
    bencher.counter(BytesCount::new(1024 * 1024usize)).bench_local(|| {
        running.shard.read(partition(3), Offset(100), 1024 * 1024, true).expect("the partition is readable")
    });
    running.stop();
}
