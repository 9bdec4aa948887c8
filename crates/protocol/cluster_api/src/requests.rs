//! What one member asks of another, and which handler answers. `proto/peer.proto` of `daybook-peer` defines the bytes.
//!
//! The caller has passed the handshake as a member, unless it asks to join or about a promotion. If a handler fails, the
//! connection is closed without an answer.

use std::sync::Arc;

use bytes::Bytes;
use daybook_peer::wire::request::Kind;
use daybook_peer::wire::{
    BatchRange, Change, ChangeAnswer, Description, Empty, HttpMessage, RemainingReplica, Report, Reports, ShardRead,
    SinkVerified, SnapshotPart, SourceAnswer, VerifySink,
};
use daybook_peer::{MemberStream, PeerError, PeerStream};
use daybook_types::ShardId;

use crate::cluster::{Cluster, Local};
use crate::local_shard::LocalShard;
use crate::snapshot::{SnapshotStream, TransferError, to_part};

daybook_ipc::requests! {
    /// The member port itself answers the two requests without a row.
    pub(crate) struct ToMember for Kind except Messages, Identify;
    over PeerStream, PeerError;
    asked: &Asked<'_>;

    Change fn change(change: Change) -> ChangeAnswer = asked.cluster.answer_change(change.kind, asked.has_secret).await;
    VerifySink fn verify_sink(sink: VerifySink) -> SinkVerified = asked.local.verify_sink(sink).await?;
    Source fn source(request: String) -> SourceAnswer = asked.local.answer_source(request).await?;
    Promotion fn promotion(question: Bytes) -> SnapshotPart = asked.local.answer_promotion(question).await;
    Http fn http(message: HttpMessage) -> HttpMessage = asked.http(message).await?;
    Reads fn reads(_none: Empty) -> SnapshotPart as stream receiving ShardRead = asked.local.answer_reads(stream).await;
    Queries fn queries(_none: Empty) -> () as stream receiving () = asked.queries(stream).await;
    View fn view(name: String) -> SnapshotPart as stream receiving () = asked.local.send_view(stream, &name).await;

    // These are about the shard that the request names.
    Describe fn describe(_none: Empty) -> Description = asked.describe()?;
    Remaining fn remaining(_none: Empty) -> RemainingReplica =
        asked.local.examine_replica(asked.shard).await.ok_or_else(PeerError::closed)?;
    Batches fn batches(range: BatchRange) -> SnapshotPart = asked.batches(range).await?;
    Snapshot fn snapshot(_none: Empty) -> SnapshotPart as stream receiving SnapshotPart = asked.snapshot(stream).await;
    Reports fn reports(_none: Empty) -> Reports as stream receiving Report = asked.reports(stream).await;
}

/// This member, and what the handshake of one request has established.
pub(crate) struct Asked<'a> {
    pub cluster: &'a Cluster,
    pub local: &'a Local,
    pub shard: ShardId,
    /// False only for a node that joins on loopback.
    pub has_secret: bool,
}

impl Asked<'_> {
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
