//! Aborts the Kafka transactions that have exceeded their timeout, and removes transactional ids that are no longer
//! used.
//!
//! If a producer crashes, its open transaction blocks all `read_committed` consumers of its partitions. Apply runs only
//! when a command arrives, so this service on the leader watches the deadlines and proposes the abort. Apply checks
//! again, because the producer may have committed meanwhile.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::SweepTransaction;
use daybook_handle::{Service, ShardHandle, StopSignal};
use daybook_types::{TimestampMs, TransactionalId};
use daybook_world::Clock;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

/// The maximum delay of an abort. The cost of a check does not depend on the number of open transactions.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum commands per proposal.
const SWEEPS_MAX: usize = 256;
/// The time between two scans of all transactional ids.
const FORGET_INTERVAL: Duration = Duration::from_secs(60);
/// Ids scanned at a time, so that writes do not wait long.
const IDS_LOOKED_MAX: usize = 1000;

/// The service that aborts transactions after their timeout and removes unused transactional ids.
#[derive(Clone, Debug)]
pub struct TransactionTimeout {
    pub clock: Arc<dyn Clock>,
    /// How long a transactional id may be unused. Kafka's `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
}

impl Service for TransactionTimeout {
    const NAME: &'static str = "transaction_timeout";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        ((), stop.cancel(run(shard, self.clone())))
    }
}

/// Runs until dropped.
async fn run(shard: ShardHandle, timeout: TransactionTimeout) {
    let mut forget_at = Instant::now() + FORGET_INTERVAL;
    loop {
        sleep(LOOK_INTERVAL).await;
        let due = shard.inspect_transactions(|all| all.timed_out(TimestampMs(timeout.clock.now_ms()), SWEEPS_MAX));
        sweep(&shard, due).await;
        if Instant::now() >= forget_at {
            forget_unused(&shard, &timeout).await;
            forget_at = Instant::now() + FORGET_INTERVAL;
        }
    }
}

async fn forget_unused(shard: &ShardHandle, timeout: &TransactionTimeout) {
    let mut after: Option<TransactionalId> = None;
    while let Some(now_ms) = timeout.clock.trusted_ms() {
        let unused_ms = timeout.id_expiration_ms;
        let look = |all: &daybook_handle::Transactions| {
            all.unused(TimestampMs(now_ms), unused_ms, after.as_ref(), IDS_LOOKED_MAX)
        };
        let (unused, looked_to) = shard.inspect_transactions(look);
        sweep(shard, unused).await;
        if looked_to.is_none() {
            return;
        }
        after = looked_to;
    }
}

/// It is not an error if the producer has just ended its transaction. A shard that accepts no writes reports that
/// itself.
async fn sweep(shard: &ShardHandle, sweeps: Vec<SweepTransaction>) {
    if sweeps.is_empty() {
        return;
    }
    for sweep in &sweeps {
        if let SweepTransaction::TimedOut { producer, .. } = sweep {
            let id = &producer.transactional_id;
            let epoch = producer.epoch.0;
            let producer = producer.id.0;
            warn!(transactional_id = %id, producer, epoch, "aborting a transaction that timed out");
            metrics::counter!("daybook_transactions_timed_out_total").increment(1);
        }
    }
    if let Err(error) = shard.propose_all(sweeps).await {
        debug!(%error, "cannot expire transactions now; trying again");
    }
}
