//! The lifecycle of services over a real shard.

mod clock_jumps;
mod harness;
mod relay;
mod spread_reads;
mod spread_upkeep;

use daybook_command::{AllocateProducerId, ProposeError};
use daybook_handle::{Service, Services, ShardHandle, StopSignal};
use tokio::sync::{mpsc, oneshot};

use crate::TestShard;

/// Reports every start. A run ends only when it was asked to stop and the test has released it.
struct Slow(mpsc::UnboundedSender<(ShardHandle, StopSignal, oneshot::Sender<()>)>);

impl Service for Slow {
    const NAME: &'static str = "slow";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        let (release, released) = oneshot::channel();
        self.0.send((shard, stop.clone(), release)).unwrap();
        ((), async move {
            stop.wait().await;
            let _ = released.await;
        })
    }
}

#[tokio::test]
async fn a_slow_service_cannot_write_in_the_next_term_and_never_runs_twice() {
    let log = TestShard::start().await;
    log.step_down().await;
    let mut services = Services::new(log.handle());
    let (sender, mut starts) = mpsc::unbounded_channel();
    let service = services.add(Slow(sender));
    assert!(starts.is_empty());
    log.campaign().await;
    for _ in 0..100 {
        let (shard, stop, _release) = starts.recv().await.unwrap();
        assert_eq!(service.get(), Ok(()));
        shard.propose(AllocateProducerId).await.unwrap();
        log.step_down().await;
        stop.wait().await;
        log.campaign().await;
        assert_eq!(shard.propose(AllocateProducerId).await, Err(ProposeError::NotLeader));
        assert_eq!(service.get(), Err(ProposeError::NotLeader));
        assert!(starts.is_empty());
    }
    let (shard, stop, release) = starts.recv().await.unwrap();
    tokio::join!(services.stop(), async {
        stop.wait().await;
        shard.propose(AllocateProducerId).await.expect("a node that stops still accepts the last commands");
        drop(release);
    });
}

#[tokio::test]
async fn a_shard_that_stepped_down_stops_and_leads_after_a_restart() {
    let log = TestShard::start().await;
    let first = log.handle().propose(AllocateProducerId).await.unwrap();
    log.step_down().await;
    let log = TestShard::start_in(log.stop().await).await;
    assert!(log.handle().propose(AllocateProducerId).await.unwrap().id > first.id);
}
