//! Read barriers, also with messages that arrive late.

use daybook_command::{ProposeError, Terms};
use daybook_types::Lsn;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::group::{Group, MS, SECOND};

#[tokio::test(start_paused = true)]
async fn a_barrier_waits_for_confirmed_writes_and_is_shared() {
    let group = Group::of(3).await;
    group.isolate(2);
    group.write_all(0, 0..5).await;
    group.heal();
    let sender = group.shard(2).sender();
    let lsns = join_all((0..20).map(|_| sender.read_barrier())).await;
    assert_eq!(group.values(2).len(), 5);
    assert!(lsns.iter().all(|lsn| lsn.is_ok() && *lsn == lsns[0]));
    group.isolate(0);
    assert_eq!(group.shard(0).sender().read_barrier().await, Err(ProposeError::NotLeader));
}

#[tokio::test(start_paused = true)]
async fn a_barrier_of_a_single_node_writes_nothing() {
    let group = Group::of(1).await;
    let written = group.submit(0, 0, Terms::default()).await.await.unwrap();
    assert_eq!(group.shard(0).sender().read_barrier().await, Ok(written.lsn));
}

#[tokio::test(start_paused = true)]
async fn barriers_write_nothing_on_any_member() {
    let mut group = Group::of(3).await;
    group.add_learner().await;
    group.until("the learner catches up", || group.status(3).caught_up).await;

    let first = write(&group, 0).await;
    for node in 0..4 {
        assert_eq!(group.shard(node).sender().read_barrier().await, Ok(first));
        assert_eq!(group.values(node).len(), 1);
    }
    assert_eq!(write(&group, 0).await, first.next());
}

#[tokio::test(start_paused = true)]
async fn late_answers_do_not_confirm_a_replaced_leader() {
    // What member 0 sends before it is replaced: only its regular heartbeats, an entry, or the round of a read.
    for (has_write, has_read) in [(false, false), (true, false), (false, true), (true, true)] {
        let group = Group::of(5).await;
        let links = |from: [usize; 3]| from.into_iter().flat_map(|from| [(from, 0), (from, 1)]);
        group.network.lock().holds.extend(links([2, 3, 4]));
        if has_write {
            drop(group.submit(0, 0, Terms::default()).await);
        }
        let _earlier_reads = has_read.then(|| [0, 1].map(|node| begin_read(&group, node)));
        sleep(150 * MS).await;

        // Members 0 and 1 do not learn of the election.
        group.network.lock().holds.clear();
        group.network.lock().cut.extend(links([2, 3, 4]).flat_map(|(from, to)| [(from, to), (to, from)]));
        group.shard(2).campaign().await.unwrap();
        let written = write(&group, 2).await;

        let reads = [0, 1].map(|node| begin_read(&group, node));
        sleep(5 * MS).await;
        assert!(group.status(0).leadership.is_some());
        group.deliver_held();
        sleep(SECOND).await;
        assert!(!reads.iter().any(JoinHandle::is_finished), "a read has passed without a majority");

        group.heal();
        for read in reads {
            assert!(read.await.unwrap().unwrap() >= written);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_barrier_does_not_join_a_round_that_began_before_it() {
    let group = Group::of(3).await;
    group.network.lock().holds.insert((0, 2));
    let earlier = begin_read(&group, 2);
    sleep(20 * MS).await;

    let written = write(&group, 0).await;
    let later = begin_read(&group, 2);
    sleep(5 * MS).await;
    group.network.lock().holds.clear();
    group.deliver_held();

    assert!(earlier.await.unwrap().unwrap() < written);
    assert_eq!(later.await.unwrap(), Ok(written));
}

#[tokio::test(start_paused = true)]
async fn a_barrier_continues_with_the_next_leader() {
    let mut group = Group::of(3).await;
    let written = write(&group, 0).await;
    group.kill(0).await;

    for read in [1, 2].map(|node| begin_read(&group, node)) {
        assert!(read.await.unwrap().unwrap() > written);
    }
}

fn begin_read(group: &Group, node: usize) -> JoinHandle<Result<Lsn, ProposeError>> {
    let sender = group.shard(node).sender();
    tokio::spawn(async move { sender.read_barrier().await })
}

async fn write(group: &Group, node: usize) -> Lsn {
    group.submit(node, 0, Terms::default()).await.await.unwrap().lsn
}
