//! Adds the data shards to a backup. A *data shard* is a further Raft group that stores the records of some partitions,
//! while shard 0 *orders* them, which assigns their offsets. This member reads each from any of its replicas, so the
//! client needs only one address. A backup must restore all shards to states that fit together, although their
//! checkpoints are from different moments.
//!
//! So the checkpoints of the data shards are *pinned*, or kept for the backup, before that of shard 0. None of them is
//! then ahead of shard 0. Their logs then supply the batches that shard 0 has ordered since.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use daybook_handle::ShardHandle;
use daybook_shard::snapshot::{DataPin, PinId, Pins};
use daybook_types::{Lsn, ShardId};
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::member::{Local, ShardPin};

/// A pin waits while the other shards are copied, and must not expire as idle.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// How long a replica may take to learn that an ordered entry is committed.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(20);
const COMMIT_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct PinnedShard {
    shard: ShardId,
    id: PinId,
    pin: Arc<Mutex<ShardPin>>,
    /// The entries that the backup still needs.
    log: Mutex<Range<Lsn>>,
    /// The log may end early. A restore then reports the missing records.
    allows_stale: bool,
    runtime: Handle,
    /// Dropping it releases the pin.
    _held: oneshot::Sender<()>,
}

/// The data shards that have data.
#[derive(Default)]
pub(super) struct PinnedShards {
    pub pinned: Vec<PinnedShard>,
    /// No replica of these can be read. Empty unless the backup may be stale.
    pub omitted: Vec<ShardId>,
}

pub(super) async fn pin_all(local: &Local, main: &ShardHandle, allows_stale: bool) -> anyhow::Result<PinnedShards> {
    let pin = |shard| async move {
        let pin = local.pin_shard(shard).await?;
        let id = pin.pin();
        let first = pin.lsn().next();
        let pin = Arc::new(Mutex::new(pin));
        let (held, dropped) = oneshot::channel();
        tokio::spawn(hold(id, Arc::clone(&pin), dropped));

        let log = Mutex::new(first..first);
        io::Result::Ok(PinnedShard { shard, id, pin, log, allows_stale, runtime: Handle::current(), _held: held })
    };

    // A shard has no data until it is *formed*, which means that its first set of replicas was completed. It has none
    // either after an operator has *abandoned* it, giving up its records.
    let map = main.shard_map().borrow().clone();
    let formed: Vec<_> =
        map.shards.iter().filter(|(_, info)| info.is_formed && !info.is_abandoned).map(|(id, _)| *id).collect();
    let results = join_all(formed.iter().copied().map(pin)).await;

    let mut shards = PinnedShards::default();
    for (shard, result) in formed.into_iter().zip(results) {
        match result {
            Ok(pinned) => shards.pinned.push(pinned),
            Err(error) if allows_stale => {
                tracing::warn!(shard = shard.0, %error, "the backup does not include a data shard");
                shards.omitted.push(shard);
            }
            Err(error) => bail!("{error}; start a member that stores it, or omit it with --allow-stale"),
        }
    }
    Ok(shards)
}

/// Adds `shards` to `main_pin`, the pinned checkpoint of shard 0, and returns the id and the pin of each.
///
/// The *position* of a data shard is the last of its entries that shard 0 has ordered. The backup needs each log up to
/// the position in the checkpoint. Positions only grow, so it is enough to copy up to the present ones.
pub(super) fn attach(
    PinnedShards { pinned: shards, omitted }: PinnedShards,
    main: &ShardHandle,
    pins: &Pins,
    main_pin: PinId,
) -> anyhow::Result<Vec<(u32, u64)>> {
    let positions = daybook_tier::positions_of(main);
    for shard in positions.keys() {
        ensure!(
            omitted.contains(shard) || shards.iter().any(|pinned| pinned.shard == *shard),
            "data shard {shard} was created meanwhile; try again"
        );
    }

    let mut attached = Vec::new();
    for mut pinned in shards {
        pinned.log.get_mut().end = positions.get(&pinned.shard).copied().unwrap_or_default().next();
        attached.push((pinned.shard.0, pinned.id.0));
        pins.attach_data_shard(main_pin, pinned.id, Arc::new(pinned))?;
    }
    Ok(attached)
}

/// Keeps the pin alive until `dropped` resolves, and then releases it. An error is ignored here, because the next
/// request of the backup gets it too.
async fn hold(id: PinId, pin: Arc<Mutex<ShardPin>>, mut dropped: oneshot::Receiver<()>) {
    while timeout(KEEP_ALIVE_INTERVAL, &mut dropped).await.is_err() {
        let _ = pin.lock().await.read(id.keep_alive_request()).await;
    }
    let _ = pin.lock().await.read(id.release_request()).await;
}

impl DataPin for PinnedShard {
    fn answer(&self, request: Bytes) -> Result<Bytes, String> {
        self.run(async { self.pin.lock().await.read(request).await })
    }

    fn next_log_page(&self) -> Result<Bytes, String> {
        self.run(async {
            let mut log = self.log.lock().await;
            let deadline = Instant::now() + COMMIT_WAIT_MAX;
            while !log.is_empty() && Instant::now() < deadline {
                let records = self.pin.lock().await.log(log.clone()).await?;
                if let Some(last) = records.last() {
                    log.start = last.lsn.next();
                    return Ok(daybook_tier::encode_entries(&records));
                }
                sleep(COMMIT_PAUSE).await;
            }

            match log.is_empty() || self.allows_stale {
                true => Ok(Bytes::new()),
                false => Err(io::Error::other(format!("its replica has not reached LSN {}", log.start))),
            }
        })
    }
}

impl PinnedShard {
    fn run(&self, request: impl Future<Output = io::Result<Bytes>>) -> Result<Bytes, String> {
        let answer = self.runtime.block_on(request);
        answer.map_err(|error| format!("can't read data shard {}: {error}; run the backup again", self.shard))
    }
}
