//! Lets a backup read a data shard, which the member that serves the backup may not have.
//!
//! It chooses a replica, on this member or another one, and *pins* a checkpoint there, which keeps it readable. It then
//! carries the requests of the backup to that replica. The log after the checkpoint is kept and can be read too,
//! because the backup needs the data shard at exactly the entry that shard 0 expects.
//!
//! A *data shard* is a further Raft group that stores records, and a *checkpoint* is its state on disk as of one entry.
//! `Local` (`local.rs`) is this member. In `main.shard`, which is shard 0, it finds the last `report` of the data shard
//! with its voters. `LocalShard` is one replica: its `pins` answer requests for files, and `control.hold_log` keeps its
//! log from being purged.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use daybook_shard::snapshot::PinId;
use daybook_shard::{LogHold, Storage};
use daybook_types::{Lsn, NodeId, ShardId, Term};
use daybook_wal::Record;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::local::Local;
use crate::local_shard::LocalShard;
use crate::peer::PeerError;
use crate::peer::wire::snapshot_part::Kind;
use crate::peer::wire::{Empty, LogEntries, LogEntry, LsnRange, SnapshotPart};
use crate::requests::ToMember;
use crate::snapshot::{SnapshotStream, TransferError, receive};

const LOG_BYTES_MAX: usize = 1024 * 1024;
/// How long a replica waits for the first entry of a range.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(2);

/// A pinned checkpoint. Its replica keeps the log after it until this is dropped, within the limit of a [`LogHold`].
/// After an error or a cancelled call it must not be used again.
pub struct ShardPin {
    pin: PinId,
    lsn: Lsn,
    holder: Holder,
}

enum Holder {
    /// Weak, so that a backup does not keep the replica from moving.
    Local {
        replica: Weak<LocalShard>,
        _hold: LogHold,
    },
    Remote(Box<SnapshotStream>),
}

impl Local {
    /// Pins a new checkpoint of the data shard `id`. Prefers a replica that is in sync, and then this member's own.
    pub async fn pin_shard(&self, id: ShardId) -> io::Result<ShardPin> {
        let report = self.main.shard.shard_map().borrow().shards.get(&id).and_then(|info| info.report.clone());
        let mut report = report.ok_or_else(|| io::Error::other(format!("shard {id} has not started yet")))?;
        report.voters.sort_by_key(|node| (!report.in_sync.contains(node), *node != self.main.member.id.node));

        let mut causes = Vec::new();
        for node in report.voters {
            match self.pin_on(node, id).await {
                Ok(pin) => return Ok(pin),
                Err(error) => causes.push(format!("node {node}: {error}")),
            }
        }
        Err(io::Error::other(format!("no replica of shard {id} can be read ({})", causes.join("; "))))
    }

    async fn pin_on(&self, node: NodeId, id: ShardId) -> Result<ShardPin, TransferError> {
        let (holder, pin) = if node == self.main.member.id.node {
            let replica = self.open_shard(id).ok_or(TransferError::NotOpen)?;
            let holder = Holder::Local { replica: Arc::downgrade(&replica), _hold: replica.control.hold_log() };
            (holder, replica.pin().await?)
        } else {
            let address = self.address_of_node(node).ok_or(TransferError::Removed)?;
            let mut stream = self.main.network.credentials().open(&address, id, ToMember::snapshot(Empty {})).await?;
            let Kind::Pin(pin) = receive(&mut stream).await? else { return Err(PeerError::Protocol.into()) };
            (Holder::Remote(Box::new(stream)), PinId(pin))
        };

        let mut pinned = ShardPin { pin, lsn: Lsn(0), holder };
        // Requests and answers have the same type. In the request, the 0 has no meaning.
        let Kind::PinnedLsn(lsn) = pinned.ask(Kind::PinnedLsn(0)).await? else {
            return Err(PeerError::Protocol.into());
        };
        Ok(ShardPin { lsn: Lsn(lsn), ..pinned })
    }
}

impl ShardPin {
    pub fn pin(&self) -> PinId {
        self.pin
    }

    /// The last entry in the checkpoint.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// Carries a request to [`daybook_shard::snapshot::Pins::answer`].
    pub async fn read(&mut self, request: Bytes) -> io::Result<Bytes> {
        match self.ask(Kind::Data(request)).await.map_err(io::Error::other)? {
            Kind::Data(answer) => Ok(answer),
            _ => Err(io::Error::other(PeerError::Protocol)),
        }
    }

    /// The first entries of `lsns`, about 1 MiB at most. Empty if the replica does not apply the first one soon.
    pub async fn log(&mut self, lsns: Range<Lsn>) -> io::Result<Vec<Record>> {
        let answer = self.ask(Kind::Log(LsnRange { start: lsns.start.0, end: lsns.end.0 })).await;
        let Kind::Entries(log) = answer.map_err(io::Error::other)? else {
            return Err(io::Error::other(PeerError::Protocol));
        };

        let decode = |LogEntry { term, lsn, kind, payload }| {
            Ok(Record { term: Term(term), lsn: Lsn(lsn), kind: kind.try_into().map_err(io::Error::other)?, payload })
        };
        log.entries.into_iter().map(decode).collect()
    }

    async fn ask(&mut self, request: Kind) -> Result<Kind, TransferError> {
        match &mut self.holder {
            Holder::Local { replica, .. } => {
                let replica = replica.upgrade().ok_or(TransferError::NotOpen)?;
                replica.answer_pinned(self.pin, request).await
            }
            Holder::Remote(stream) => {
                stream.send(&SnapshotPart { kind: Some(request) }).await?;
                receive(stream).await
            }
        }
    }
}

impl LocalShard {
    /// Answers one request of the receiver of a snapshot or a backup.
    pub(crate) async fn answer_pinned(&self, pin: PinId, request: Kind) -> Result<Kind, TransferError> {
        let pins = self.pins.clone();
        match request {
            Kind::Data(request) => Ok(Kind::Data(spawn_blocking(move || pins.answer(request)).await??)),
            Kind::PinnedLsn(_) => {
                let entry = spawn_blocking(move || Storage::checkpoint_id_in(|key| pins.meta(pin, key))).await??;
                entry.map(|(_, lsn)| Kind::PinnedLsn(lsn.0)).ok_or(TransferError::NoCheckpoint)
            }
            Kind::Log(range) => self.applied_entries(Lsn(range.start)..Lsn(range.end)).await.map(Kind::Entries),
            _ => Err(PeerError::Protocol.into()),
        }
    }

    async fn applied_entries(&self, lsns: Range<Lsn>) -> Result<LogEntries, TransferError> {
        let _ = timeout(APPLY_WAIT_MAX, self.shard.watch_applied().wait_for(|applied| *applied >= lsns.start)).await;
        let end = lsns.end.min(self.shard.applied().next());

        let wal = self.wal.upgrade().ok_or(TransferError::NotOpen)?;
        let records = spawn_blocking(move || wal.read(lsns.start, end, LOG_BYTES_MAX)).await??;

        let encode =
            |Record { term, lsn, kind, payload }| LogEntry { term: term.0, lsn: lsn.0, kind: kind.into(), payload };
        Ok(LogEntries { entries: records.into_iter().map(encode).collect() })
    }
}
