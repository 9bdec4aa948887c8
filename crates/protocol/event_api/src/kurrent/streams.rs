//! The gRPC service `event_store.client.streams.Streams`, with which KurrentDB's clients read, append and delete
//! events. Each method limits the event store to the rights of its client, and calls the module of that operation.

use daybook_event_store::EventStore;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::options::Options;
use super::{append, batch_append, delete, error_code, read};
use crate::caller_rights::store_for;
use crate::proto::event_store::client::streams::streams_server::Streams;
use crate::proto::event_store::client::streams::{
    AppendReq, AppendResp, BatchAppendReq, BatchAppendResp, DeleteReq, DeleteResp, ReadReq, ReadResp, TombstoneReq,
    TombstoneResp,
};

pub(super) struct Service {
    store: EventStore,
    options: Options,
}

impl Service {
    pub(super) fn new(store: EventStore, options: Options) -> Self {
        Self { store, options }
    }
}

#[async_trait]
impl Streams for Service {
    type ReadStream = BoxStream<'static, Result<ReadResp, Status>>;
    type BatchAppendStream = BoxStream<'static, Result<BatchAppendResp, Status>>;

    async fn read(&self, request: Request<ReadReq>) -> Result<Response<Self::ReadStream>, Status> {
        // A client that prefers a follower accepts that it lags.
        let accepts_lag = match request.metadata().get("requires-leader") {
            Some(value) => value == "false",
            // A client without a preference accepts it only on a *standby*, a member in a second region, that has lost
            // the primary region.
            None => self.store.shard().serves_without_leader(),
        };
        // Any other read must see all acknowledged writes. `catch_up` has the leader confirm the end of the log, and
        // waits until this member has applied it.
        if !(accepts_lag && self.store.shard().follows()) {
            self.store.shard().catch_up().await.map_err(error_code::unconfirmed)?;
        }
        let store = store_for(&self.store, request.extensions());
        let mut answers = read::read(&store, &self.options, request.into_inner())?.fuse();
        // As in KurrentDB, an error before the first message fails the call itself. Clients look for it there.
        let first = answers.next().await.transpose()?;
        Ok(Response::new(stream::iter(first.map(Ok)).chain(answers).boxed()))
    }

    async fn append(&self, request: Request<Streaming<AppendReq>>) -> Result<Response<AppendResp>, Status> {
        let store = store_for(&self.store, request.extensions());
        append::append(&store, &self.options, request.into_inner()).await.map(Response::new)
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        let store = store_for(&self.store, request.extensions());
        delete::delete(&store, request.into_inner()).await.map(Response::new)
    }

    async fn tombstone(&self, request: Request<TombstoneReq>) -> Result<Response<TombstoneResp>, Status> {
        let store = store_for(&self.store, request.extensions());
        delete::tombstone(&store, request.into_inner()).await.map(Response::new)
    }

    async fn batch_append(
        &self,
        request: Request<Streaming<BatchAppendReq>>,
    ) -> Result<Response<Self::BatchAppendStream>, Status> {
        let store = store_for(&self.store, request.extensions());
        let memory = crate::uploads::RequestMemory::of_caller(request.extensions().get().cloned());
        Ok(Response::new(batch_append::answers(store, self.options.clone(), memory, request.into_inner())))
    }
}
