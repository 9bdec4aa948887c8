//! The gRPC protocol of the event store UmaDB, for applications with dynamic consistency boundaries (DCB).
//!
//! Such an application has no streams. It reads the events that match a query of types and tags, makes a decision, and
//! appends on the condition that no further event matches that query.
//!
//! Events appended through this protocol have no stream, unless the client uses tracking (`tracking.rs`). Reads see
//! every event of the store, from any writer. A *position* is the number of an event among all events. Positions start
//! at 1 in this protocol, and at 0 in the store.

mod append;
mod error_code;
mod event;
mod health;
mod read;
mod subscribe;
mod tracking;

use daybook_auth::Operation;
use daybook_event_store::{EventScope, EventStore, ProposeError};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status, async_trait};

use crate::caller_rights::store_for;
use crate::proto::grpc::health::v1::health_server::HealthServer;
use crate::proto::umadb::v1;
use crate::proto::umadb::v1::dcb_server::{Dcb, DcbServer};
use crate::uploads::{DEFAULT_MESSAGE_BYTES_MAX, with_whole_messages};

#[derive(Clone, Debug)]
pub struct Options {
    /// The default and maximum number of events per message.
    pub message_events_max: usize,
    /// Maximum bytes per message; clients refuse more than 4 MiB. A single event may exceed it.
    pub message_bytes_max: usize,
    /// Becomes true when streaming calls must end. Without it they end with their connections.
    pub stopping: Option<watch::Receiver<bool>>,
}

impl Default for Options {
    fn default() -> Self {
        Self { message_events_max: 1024, message_bytes_max: 3_500_000, stopping: None }
    }
}

/// The service, to be mounted beside others on one port.
/// `with_whole_messages` receives each message completely, within a shared memory budget, before it is decoded.
pub fn routes(store: EventStore, options: Options) -> Routes {
    let health =
        HealthServer::new(health::Serving { shard: store.shard().clone(), stopping: options.stopping.clone() });
    let routes = Routes::new(DcbServer::new(Service { store, options })).add_service(health);
    with_whole_messages(routes, DEFAULT_MESSAGE_BYTES_MAX)
}

/// The stream, until the server stops.
fn until_stopping<T: Send + 'static>(
    stream: BoxStream<'static, T>,
    stopping: Option<watch::Receiver<bool>>,
) -> BoxStream<'static, T> {
    let stopped = async move {
        match stopping {
            // An error means that the server is gone.
            Some(mut stopping) => drop(stopping.wait_for(|stopping| *stopping).await),
            None => std::future::pending().await,
        }
    };
    stream.take_until(Box::pin(stopped)).boxed()
}

struct Service {
    store: EventStore,
    options: Options,
}

impl Service {
    /// The store for a client that searches all events.
    fn reader<T>(&self, request: &Request<T>) -> Result<EventStore, Status> {
        let store = store_for(&self.store, request.extensions());
        store.authorize(Operation::Read, EventScope::All).map_err(|error| error_code::denied(&error))?;
        Ok(store)
    }

    /// Makes the following read see all acknowledged appends. A *standby*, which is a node in a second region, that has
    /// lost the primary region skips this, and serves what it has.
    async fn catch_up(&self) -> Result<(), Status> {
        self.store
            .shard()
            .catch_up_unless_cut_off()
            .await
            .map_err(|_| error_code::of_append(ProposeError::NotLeader.into()))
    }

    /// The number of events per message, given the number that the client requested.
    fn message_events(&self, wanted: Option<u32>) -> usize {
        let wanted = wanted.map_or(usize::MAX, |wanted| usize::try_from(wanted).unwrap_or(usize::MAX));
        wanted.clamp(1, self.options.message_events_max.max(1))
    }
}

#[async_trait]
impl Dcb for Service {
    type ReadStream = BoxStream<'static, Result<v1::ReadResponse, Status>>;
    type SubscribeStream = BoxStream<'static, Result<v1::SubscribeResponse, Status>>;

    async fn read(&self, request: Request<v1::ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let store = self.reader(&request)?;
        let request = request.into_inner();
        let events_max = self.message_events(request.batch_size);
        self.catch_up().await?;
        let answers = read::answers(store, request, events_max, self.options.message_bytes_max)?;
        Ok(Response::new(until_stopping(answers, self.options.stopping.clone())))
    }

    async fn subscribe(
        &self,
        request: Request<v1::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let store = self.reader(&request)?;
        let request = request.into_inner();
        let events_max = self.message_events(request.batch_size);
        let answers = subscribe::answers(&store, request, events_max, self.options.message_bytes_max);
        Ok(Response::new(until_stopping(answers, self.options.stopping.clone())))
    }

    async fn append(&self, request: Request<v1::AppendRequest>) -> Result<Response<v1::AppendResponse>, Status> {
        let store = store_for(&self.store, request.extensions());
        let request = request.into_inner();
        // These requests are answered, at least in part, from a read.
        if request.events.is_empty() || request.tracking_info.is_some() {
            self.catch_up().await?;
        }
        let position = append::append(&store, request).await?;
        Ok(Response::new(v1::AppendResponse { position }))
    }

    async fn head(&self, request: Request<v1::HeadRequest>) -> Result<Response<v1::HeadResponse>, Status> {
        let store = self.reader(&request)?;
        self.catch_up().await?;
        Ok(Response::new(v1::HeadResponse { position: event::head(store.end()) }))
    }

    async fn get_tracking_info(
        &self,
        request: Request<v1::TrackingRequest>,
    ) -> Result<Response<v1::TrackingResponse>, Status> {
        let store = store_for(&self.store, request.extensions());
        self.catch_up().await?;
        let last = tracking::last(&store, &tracking::stream(&request.into_inner().source)?).await?;
        Ok(Response::new(v1::TrackingResponse { position: last.and_then(|last| last.position) }))
    }
}

#[cfg(test)]
mod tests;
