//! KurrentDB's gRPC protocol: streams, batch append, the second protocol's multi-stream append, gossip and server features.
//!
//! Commit and prepare positions are the store's position plus 1: see `commit_position`. A category and a type can be read as
//! the streams `$ce-<category>` and `$et-<type>`, which exist in reads only: see `category_and_type_streams`.
//! Persistent subscriptions are a separate gRPC service.
//!
//! KurrentDB is another event store, whose clients can use Daybook unchanged. A *position* is the number of an event
//! among all events. The *second protocol* is KurrentDB's newer package `v2`. *Gossip* tells clients the members of the
//! cluster. `with_whole_messages` receives each message completely, within a shared memory budget, before it is
//! decoded.

mod append;
mod batch_append;
mod category_and_type_streams;
mod commit_position;
mod delete;
mod error_code;
mod event;
mod expected_revision;
mod filter;
mod gossip;
mod ids;
mod links;
mod multi_stream_append;
mod operator;
mod options;
pub mod persistent;
mod proposed_event;
mod read;
mod read_all;
mod read_stream;
mod response_stream;
mod rich_error;
mod server_features;
mod streams;
mod streams_v2;
mod subscribe;
#[cfg(test)]
mod tests;
mod v2_error;
mod v2_record;

use daybook_event_store::EventStore;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

pub(crate) use error_code::denied;
pub use options::{Endpoint, Options};

use crate::proto::event_store::client::gossip::gossip_server::GossipServer;
use crate::proto::event_store::client::monitoring::monitoring_server::MonitoringServer;
use crate::proto::event_store::client::operations::operations_server::OperationsServer;
use crate::proto::event_store::client::server_features::server_features_server::ServerFeaturesServer;
use crate::proto::event_store::client::streams::streams_server::StreamsServer;
use crate::proto::kurrentdb::protocol::v2::streams::streams_service_server::StreamsServiceServer;
use crate::uploads::{DEFAULT_MESSAGE_BYTES_MAX, with_whole_messages};

/// The services, to be mounted beside others on one port.
pub fn routes(store: EventStore, options: Options) -> Routes {
    let message_bytes_max = options.message_bytes_max();
    let streams = StreamsServer::new(streams::Service::new(store.clone(), options.clone()))
        .max_decoding_message_size(message_bytes_max);
    let streams_v2 = StreamsServiceServer::new(streams_v2::Service::new(store.clone(), options.clone()))
        .max_decoding_message_size(message_bytes_max);
    let gossip = gossip::WithAuthority(GossipServer::new(gossip::Service::new(store.shard().clone(), &options)));
    let requires_leader = gossip::RequiresLeader(store.shard().clone());

    let routes = Routes::new(InterceptedService::new(streams, requires_leader.clone()))
        .add_service(InterceptedService::new(streams_v2, requires_leader))
        .add_service(gossip)
        .add_service(ServerFeaturesServer::new(server_features::Service))
        .add_service(MonitoringServer::new(operator::Monitoring))
        .add_service(OperationsServer::new(operator::Operations(store)));
    with_whole_messages(routes, message_bytes_max.max(DEFAULT_MESSAGE_BYTES_MAX))
}
