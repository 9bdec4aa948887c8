//! Carries writes between the log of a data shard and the log of the main shard (`docs/design/data-shards.md`).
//!
//! A data shard stores the records of some partitions on a few members. But only the main shard may assign offsets,
//! because it has the one order of all writes. A batch of a producer therefore takes three steps, each of which is a
//! command:
//!
//! 1. *Stage.* The data shard stores the batch under a number, without offsets (`relay/stager.rs`).
//! 2. *Order.* The main shard gets only the header. It accepts or refuses the batch, and adds a numbered *decision* to
//!    its queue for this data shard. The producer is answered (`relay/order.rs`).
//! 3. *Place.* The data shard applies the decision: it appends the batch to its partition, or discards it
//!    (`relay/place.rs`).
//!
//! The relay is the service that proposes these commands. It runs on the leader of the data shard. Each step starts
//! when the one before it is applied, and many batches can be in each step at once.
//!
//! The relay stores nothing, because both shards skip the numbers that they have seen. Suppose that a new leader finds
//! that batches 0 to 9 are staged, that 0 to 7 are ordered, and that decisions 0 to 5 are placed. It continues by
//! ordering batch 8 and placing decision 6. Before that, it checks that neither log refers to entries that the other
//! has lost.
//!
//! The relay uses only Tokio's tasks and time, so a simulation can run it.

mod order;
mod place;
mod stager;

use std::sync::Arc;
use std::time::Duration;

use daybook_catalog::{ShardInfo, ShardMap};
use daybook_command::{Ordered, ProposeError};
use daybook_state::apply::OrderProgress;
use daybook_world::Backoff;
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, timeout};

use self::order::Orders;
pub use self::stager::{Stager, Staging};
use crate::{Service, ShardHandle, StopSignal};

/// Answers of orders that are kept for producers whose batches still wait for `min.insync.replicas`.
const ANSWERS_MAX: usize = 4096;
/// How long a former leader waits for the answers to its last batches.
const FINISH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The service of a data shard that orders and places its batches.
#[derive(Debug)]
pub struct Relay {
    pub main: ShardHandle,
}

/// The two shards during one term of the data shard.
struct Link {
    main: ShardHandle,
    /// The handle of the data shard. It is fenced, so its proposals are refused after this term.
    replica: ShardHandle,
    /// Passes the answers of the main shard to the producers that wait for them.
    answers: broadcast::Sender<Arc<Ordered>>,
}

impl Service for Relay {
    const NAME: &'static str = "relay";
    type Api = Stager;

    fn start(&self, replica: ShardHandle, stop: StopSignal) -> (Stager, impl Future<Output = ()> + Send + 'static) {
        let answers = broadcast::Sender::new(ANSWERS_MAX);
        let is_open = watch::Sender::new(false);
        let stager = Stager::new(replica.clone(), answers.downgrade(), is_open.subscribe());
        (stager, Link { main: self.main.clone(), replica, answers }.run(is_open, stop))
    }
}

impl Link {
    async fn run(self, is_open: watch::Sender<bool>, stop: StopSignal) {
        let progress = tokio::select! {
            biased;
            () = stop.wait() => None,
            progress = self.prepare() => progress,
        };
        let Some(progress) = progress else { return };

        let mut orders = Orders::new(&self, progress.clone());
        is_open.send_replace(true);
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = self.until(|info| info.is_abandoned) => return,
            () = orders.run() => {}
            () = self.place_decisions(progress) => {}
        }

        // The term has ended. Accept no more batches, but still answer the staged ones. Otherwise each handover would
        // make producers repeat batches that are already stored.
        drop(is_open);
        let _ = timeout(FINISH_WAIT_MAX, orders.finish()).await;
    }

    /// Waits until batches may be staged, and returns the main shard's view of this data shard. Returns `None` if the
    /// two logs do not agree.
    async fn prepare(&self) -> Option<watch::Receiver<OrderProgress>> {
        // Wait until the main shard has recorded this term. Elections of the data shard assume that no ordered batch is
        // from a later term than the recorded one. The shard must also be *formed* (its first set of replicas is
        // complete), and not *abandoned* (given up by an operator).
        let term = self.replica.terms.term.unwrap_or_default();
        self.until(|info| info.is_formed && !info.is_abandoned && info.term() >= term).await;
        let progress = self.main.order_progress(self.replica.id())?;
        let mut backoff = backoff();

        loop {
            match self.logs_agree(&progress).await {
                Ok(agree) => return agree.then_some(progress),
                Err(_) => sleep(backoff.next_pause()).await,
            }
        }
    }

    /// Whether each log has all that the other one refers to. If not, new batches would get the offsets of lost ones.
    async fn logs_agree(&self, progress: &watch::Receiver<OrderProgress>) -> Result<bool, ProposeError> {
        // Both logs can advance meanwhile. So in each comparison below, the side that must be smaller is read before a
        // read barrier, and the other side after it.
        let placed = self.replica.stage_progress().borrow().placed;
        self.main.catch_up().await?;
        let main = *progress.borrow();
        self.replica.catch_up().await?;
        let own = *self.replica.stage_progress().borrow();

        let agree = placed <= main.decided && main.placed <= own.placed && main.ordered <= own.staged;
        if !agree {
            tracing::error!(
                shard = self.replica.id().0,
                ?main,
                ?own,
                "a data shard takes no writes, because it or the main shard has lost entries; restore a backup, or abandon the shard"
            );
        }
        Ok(agree)
    }

    async fn until(&self, holds: impl Fn(&ShardInfo) -> bool) {
        let holds = |map: &Arc<ShardMap>| map.shards.get(&self.replica.id()).is_some_and(&holds);
        // This cannot fail, because the handle has the sender.
        let _ = self.main.shard_map().wait_for(holds).await;
    }
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(5), Duration::from_millis(500))
}
