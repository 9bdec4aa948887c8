//! Moves the connection of a Kafka producer with small requests to the thread of the shard, and back.
//!
//! The shard's thread writes and applies the log. Normally another thread reads a request, wakes the shard's thread,
//! and is woken for the answer. For a small request, these hand-overs take longer than the work itself. So after 16
//! suitable Produce requests in a row, the connection continues on the shard's thread. It returns before any other kind
//! of request, which could block the log.
//!
//! A connection needs a permit for that, because one thread cannot serve them all. A *heavy* connection, which
//! pipelines or sends larger requests, needs a second permit, of which there are very few.
//!
//! `Session` (`session.rs`) serves one connection. Its `serve` calls `must_move_for` with each request. If the thread
//! must change, it puts the request back into `frames` and returns. `in_flight` has the unanswered Produce requests,
//! and `sign_in_limits` is set until the client has signed in. A *run* is a sequence of 16 suitable requests.

use std::sync::Arc;

use bytes::Bytes;
use daybook_record::{BatchHeader, Compression};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::{End, Session};
use crate::frame::{Opened, open};
use crate::handlers;
use crate::shard_thread_permits::ShardThreadPermits;
use crate::wire::ApiKey;
use crate::wire::messages::ProduceRequest;

const LIGHT_REQUEST_BYTES_MAX: usize = 4096;
/// Has room for one batch of the Java client, which has 16 KiB by default.
const REQUEST_BYTES_MAX: usize = 20 * 1024;
/// Suitable requests in a row after which a connection moves.
const RUN_REQUESTS: u32 = 16;

/// How much of the shard's thread a connection can use with requests like this one.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    /// One small request at a time.
    #[default]
    Light,
    /// Pipelined or larger requests.
    Heavy,
}

/// Whether a connection is on the shard's thread, and the recent requests that decide that.
#[derive(Default)]
pub(super) struct Placement {
    /// The number of suitable requests in a row, since the last decision.
    run_requests: u32,
    /// The highest demand among those requests.
    run_demand: Demand,
    /// Held while the connection belongs on the shard's thread.
    permit: Option<OwnedSemaphorePermit>,
    /// Held there in addition, from a heavy request until a whole run has none.
    heavy_permit: Option<OwnedSemaphorePermit>,
    /// The current request, if the decision needed its contents.
    pub decoded: Option<ProduceRequest>,
}

impl Session {
    /// Serves until either side ends the connection.
    pub async fn run(mut self) -> End {
        let mut ended = self.update_limits().err();
        loop {
            if let Some(end) = ended {
                return self.close(end);
            }
            let shard = self.broker.shards.of_whole_request();
            match shard.runtime().filter(|_| self.placement.permit.is_some()).cloned() {
                None => ended = self.serve_here().await,
                Some(runtime) => {
                    // Dropping the set ends the task.
                    let mut task = JoinSet::new();
                    task.spawn_on(async move { (self.serve_here().await, self) }, &runtime);
                    let Some(Ok(returned)) = task.join_next().await else { return End::Stopping };
                    (ended, self) = returned;
                }
            }
        }
    }

    /// Serves on the current runtime. Returns `None` when the connection must move.
    async fn serve_here(&mut self) -> Option<End> {
        if self.frames.has_request()
            && let Err(error) = self.stream.move_to_current_runtime()
        {
            // The other runtime keeps reporting the socket's events, which is only slower.
            tracing::debug!(%error, "can't move a connection to another thread");
        }
        Box::pin(self.serve()).await.err()
    }

    /// Whether another thread must handle `request`.
    pub(super) fn must_move_for(&mut self, request: &Bytes) -> bool {
        let is_short = request.len() <= REQUEST_BYTES_MAX && self.sign_in_limits.is_none();
        let is_light = request.len() <= LIGHT_REQUEST_BYTES_MAX && self.in_flight.is_empty();
        let placement = &mut self.placement;
        let was_on_shard = placement.permit.is_some();
        placement.decoded = is_short.then(|| decode_produce(request)).flatten();

        // A cluster can have further logs, the *data shards*, with threads of their own. All of them wait for the
        // thread of the main shard, so it must then take no connections.
        if placement.decoded.as_ref().is_some_and(suits_shard) && !self.broker.shards.of_metadata().has_data_shards() {
            placement.count(if is_light { Demand::Light } else { Demand::Heavy }, &self.broker.on_shard);
        } else {
            placement.leave();
        }
        was_on_shard != placement.permit.is_some()
    }
}

impl Placement {
    /// Counts a request that the shard's thread could handle, and takes or returns permits.
    fn count(&mut self, demand: Demand, permits: &ShardThreadPermits) {
        let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        self.run_requests += 1;
        self.run_demand = self.run_demand.max(demand);
        let is_heavy = self.run_demand == Demand::Heavy;

        if self.run_requests == RUN_REQUESTS {
            self.run_requests = 0;
            self.run_demand = Demand::Light;
            self.permit = self.permit.take().or_else(|| acquire(&permits.all));
            self.heavy_permit.take_if(|_| !is_heavy);
        }

        if is_heavy && self.permit.is_some() && self.heavy_permit.is_none() {
            self.heavy_permit = acquire(&permits.heavy);
            if self.heavy_permit.is_none() {
                self.leave();
            }
        }
    }

    fn leave(&mut self) {
        *self = Self { decoded: self.decoded.take(), ..Self::default() };
    }
}

fn decode_produce(request: &Bytes) -> Option<ProduceRequest> {
    match open(request.clone()).ok()? {
        Opened::Request { head, body } if head.row.api == ApiKey::Produce => handlers::decode(&head, body).ok(),
        _ => None,
    }
}

/// Whether the shard's thread may handle `request`: it must have `acks=all` and no compression. With fewer `acks`, the
/// answer must not wait for that thread's fsyncs. A short compressed batch can take long to check.
fn suits_shard(request: &ProduceRequest) -> bool {
    let is_plain =
        |batch: &Bytes| BatchHeader::read(batch).is_ok_and(|header| header.compression() == Compression::None);
    let mut partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    request.acks == -1 && partitions.all(|partition| partition.records.as_ref().is_some_and(is_plain))
}

#[cfg(test)]
mod tests;
