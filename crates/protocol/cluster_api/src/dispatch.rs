//! Passes each request from another member to its handler.
//!
//! The caller has passed the handshake as a member, unless it asks to join or about a promotion. If a handler fails, the
//! connection is closed without an answer.
//!
//! *Shard 0* (`main`) is the log that all members have. A *data shard* is a further Raft group with the records of some
//! partitions. Each request names a shard. The *secret* is the password that all members share. A *promotion* lets the
//! members of a second region take over after the first is lost. *Reports* are the facts that members exchange outside
//! the log, such as a full disk.

use std::sync::Arc;

use daybook_command::MemberId;
use daybook_listen::Task;
use daybook_types::ShardId;

use crate::cluster::Cluster;
use crate::local::Local;
use crate::local_shard::LocalShard;
use crate::peer::wire::{BatchRange, Description, Empty, HttpMessage, Report, Reports, SnapshotPart};
use crate::peer::{Host, Incoming, MemberStream, PeerError};
use crate::requests::Received;
use crate::snapshot::{SnapshotStream, TransferError, to_part};

impl Host for Cluster {
    fn has_users(&self) -> bool {
        self.local.main.shard.access().has_users()
    }

    fn is_removed(&self, member: MemberId) -> bool {
        self.local.main.shard.member_infos().is_removed(member.node)
    }

    fn recorded_address(&self, id: MemberId) -> Option<Arc<str>> {
        self.local.main.shard.members().into_iter().find(|member| member.id == id).map(|member| member.address)
    }

    fn serve(self: Arc<Self>, Incoming { shard, request, stream, has_secret }: Incoming) -> Task {
        Box::pin(async move {
            let Some(received) = Received::new(request, stream) else { return };
            let asked = Asked { cluster: &self, local: &self.local, shard, has_secret };
            // A caller that receives no answer asks again.
            let _ = asked.answer(received).await;
        })
    }
}

/// This member, and what the handshake of one request has established.
struct Asked<'a> {
    cluster: &'a Cluster,
    local: &'a Local,
    shard: ShardId,
    /// False only for a node that joins on loopback.
    has_secret: bool,
}

impl Asked<'_> {
    async fn answer(&self, received: Received) -> Result<(), PeerError> {
        let local = self.local;
        match received {
            Received::Change(change, mut stream) => {
                let answer = self.cluster.answer_change(change.kind, self.has_secret).await;
                stream.send(&answer).await
            }
            Received::VerifySink(sink, mut stream) => stream.send(&local.verify_sink(sink).await?).await,
            Received::Source(request, mut stream) => stream.send(&local.answer_source(request).await?).await,
            Received::Promotion(question, mut stream) => stream.send(&local.answer_promotion(question).await).await,
            Received::Http(message, mut stream) => stream.send(&self.http(message).await?).await,
            Received::SecretKeys(Empty {}, mut stream) => {
                let keys = local.export_secret_keys().filter(|_| self.has_secret).ok_or(PeerError::WrongSecret)?;
                stream.send(&keys).await
            }
            Received::Reads(Empty {}, stream) => local.answer_reads(stream).await,
            Received::Queries(Empty {}, stream) => self.queries(stream).await,
            Received::View(name, stream) => local.send_view(stream, &name).await,

            Received::Describe(Empty {}, mut stream) => stream.send(&self.describe()?).await,
            Received::Remaining(Empty {}, mut stream) => {
                let replica = local.examine_replica(self.shard).await.ok_or_else(PeerError::closed)?;
                stream.send(&replica).await
            }
            Received::Batches(range, mut stream) => stream.send(&self.batches(range).await?).await,
            Received::Snapshot(Empty {}, stream) => self.snapshot(stream).await,
            Received::Reports(Empty {}, stream) => self.reports(stream).await,
        }
    }

    /// The message names a signed-in client, so it is accepted only with the secret.
    async fn http(&self, message: HttpMessage) -> Result<HttpMessage, PeerError> {
        if !self.has_secret {
            return Err(PeerError::WrongSecret);
        }
        self.local.answer_http(message).await
    }

    /// Each query names a signed-in client, as in [`Self::http`].
    async fn queries(&self, stream: MemberStream<(), ()>) -> Result<(), PeerError> {
        if !self.has_secret {
            return Err(PeerError::WrongSecret);
        }
        self.local.answer_queries(stream).await
    }

    fn describe(&self) -> Result<Description, PeerError> {
        if self.shard == self.local.main.shard.id() {
            return Ok(self.local.describe());
        }
        Ok(self.open_shard()?.describe())
    }

    async fn batches(&self, range: BatchRange) -> Result<SnapshotPart, PeerError> {
        let Ok(shard) = self.open_shard() else { return Ok(to_part(Err(TransferError::NotOpen))) };
        shard.until_stopped(shard.read_batches(range)).await
    }

    async fn snapshot(&self, mut stream: SnapshotStream) -> Result<(), PeerError> {
        let Ok(shard) = self.open_shard() else { return stream.send(&to_part(Err(TransferError::NotOpen))).await };
        shard.until_stopped(shard.send_snapshot(stream)).await
    }

    async fn reports(&self, stream: MemberStream<Reports, Report>) -> Result<(), PeerError> {
        let shard = self.open_shard()?;
        shard.until_stopped(shard.answer_reports(stream)).await
    }

    fn open_shard(&self) -> Result<Arc<LocalShard>, PeerError> {
        self.local.open_shard(self.shard).ok_or_else(PeerError::closed)
    }
}
