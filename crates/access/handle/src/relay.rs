//! Connects the log of a data shard to that of the main shard.
//!
//! A batch is staged in the data shard, ordered by the main shard, and then placed in the data shard. Each step is
//! pipelined, and starts when the one before it is applied. Repeating a command has no effect, so after any failure the
//! relay continues from the numbers in the two states. It uses only Tokio's tasks and time, so a simulation can run it.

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
    /// Fenced to the term.
    replica: ShardHandle,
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

        // Otherwise each handover would make producers repeat batches that are already stored.
        drop(is_open);
        let _ = timeout(FINISH_WAIT_MAX, orders.finish()).await;
    }

    /// Waits until batches may be staged. `None` if they never may.
    async fn prepare(&self) -> Option<watch::Receiver<OrderProgress>> {
        // Elections assume that no ordered entry is from a later term than the recorded one.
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
        // In each comparison, the smaller side is read before the barrier and the larger side after it.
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
