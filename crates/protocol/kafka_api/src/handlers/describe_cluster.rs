//! Handles Kafka's DescribeCluster request, which lists the brokers and names the controller. In Daybook, the
//! controller is the leader of the main shard.
//!
//! Our own command line adds a tagged field to the request, and then also gets the addresses of the node's HTTP and SQL
//! listeners.
//!
//! The *main shard* is the replicated log that all members of the cluster have. `Cluster::seen_from` gives the brokers
//! with the addresses that suit the listener at which this client has arrived.

use daybook_auth::Resource;

use crate::authorization::OPERATIONS_NOT_ASKED;
use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::describe_cluster_response::DescribeClusterBroker;
use crate::wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use crate::wire::text;

const ENDPOINTS_OF_BROKERS: i8 = 1;
const ENDPOINTS_OF_CONTROLLERS: i8 = 2;
/// If the request has this tagged field, that of the response has the addresses of the node's listeners. Kafka numbers its
/// own tags from 0.
const NODE_TAG: i32 = 10_000;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    match request.endpoint_type {
        ENDPOINTS_OF_BROKERS => {}
        ENDPOINTS_OF_CONTROLLERS => {
            return refuse(ErrorCode::MismatchedEndpointType, "this is a broker's listener, not a controller's");
        }
        _ => return refuse(ErrorCode::UnsupportedEndpointType, "unknown endpoint type"),
    }
    let cluster = Cluster::seen_from(broker, &caller.arrival);
    let brokers = cluster.brokers.into_iter().map(|node| {
        DescribeClusterBroker::default()
            .with_broker_id(node.node)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    let operations = caller.authorized_operations(request.include_cluster_authorized_operations, Resource::CLUSTER);
    let is_asked = request.unknown_tagged_fields.contains_key(&NODE_TAG);
    let node = broker.shards.of_metadata().node_description().filter(|_| is_asked);
    DescribeClusterResponse::default()
        .with_unknown_tagged_fields(node.into_iter().map(|line| (NODE_TAG, line.into())).collect())
        .with_endpoint_type(ENDPOINTS_OF_BROKERS)
        .with_cluster_id(text(broker.options.cluster_id.clone()))
        .with_controller_id(cluster.leader.node)
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations)
}

fn refuse(error: ErrorCode, message: &str) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error_code::code(Some(error)))
        .with_error_message(Some(text(message)))
        .with_cluster_authorized_operations(OPERATIONS_NOT_ASKED)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("include_cluster_authorized_operations", Fixed(1)),
        since(1, "endpoint_type", Fixed(1)),
        since(2, "include_fenced_brokers", Fixed(1)),
    ]
};
