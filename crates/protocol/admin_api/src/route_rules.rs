//! Who may call each route and gRPC method of the HTTP port. Only administrators reach a route that is not listed here.

use axum::http::Method;
use daybook_auth::Operation::{self, Alter, Describe};

use RouteRule::{Administrator, ByHandler, Cluster, Public, Registry, SignedIn};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteRule {
    /// Credentials are ignored.
    Public,
    SignedIn,
    /// The client must be signed in, and the handler checks the resources that the request names.
    ByHandler,
    /// Like `ByHandler`. A refusal also has the fields that clients of the schema registry read.
    Registry,
    /// The operation on the cluster, and the action in the audit topic if the route changes something.
    Cluster(Operation, Option<&'static str>),
    /// With the action in the audit topic.
    Administrator(Option<&'static str>),
}

/// Path, methods and rule. `*` matches one segment.
const ROUTES: &[(&str, &[&str], RouteRule)] = &[
    ("/streams/*", &["GET", "POST", "DELETE"], ByHandler),
    ("/streams/*/*", &["GET"], ByHandler),
    ("/streams/*/settings", &["PUT"], ByHandler),
    ("/streams", &["GET"], ByHandler),
    ("/append", &["POST"], ByHandler),
    ("/read", &["POST"], ByHandler),
    ("/all", &["GET"], ByHandler),
    ("/query", &["POST"], ByHandler),
    ("/categories", &["GET"], ByHandler),
    ("/sql/subscribe", &["GET"], ByHandler),
    ("/sinks/*/wait", &["GET"], ByHandler),
    ("/users", &["GET", "POST"], ByHandler),
    ("/users/alter", &["POST"], ByHandler),
    ("/users/delete", &["POST"], ByHandler),
    ("/tokens", &["GET", "POST"], ByHandler),
    ("/tokens/*", &["DELETE"], ByHandler),
    ("/acls", &["GET", "POST"], ByHandler),
    ("/acls/delete", &["POST"], ByHandler),
    ("/healthz", &["GET"], Public),
    ("/readyz", &["GET"], Public),
    ("/", &["GET"], SignedIn),
    ("/openapi.json", &["GET"], SignedIn),
    ("/metrics", &["GET"], Cluster(Describe, None)),
    ("/scavenge", &["GET"], Cluster(Describe, None)),
    ("/scavenge", &["POST"], Cluster(Alter, Some("start_scavenge"))),
    ("/scavenge", &["DELETE"], Cluster(Alter, Some("stop_scavenge"))),
    ("/cluster", &["GET"], Cluster(Describe, None)),
    ("/cluster/members/*", &["DELETE"], Administrator(Some("remove_member"))),
    ("/cluster/members/*/lead", &["POST"], Administrator(Some("transfer_leadership"))),
    ("/cluster/upgrade", &["POST"], Administrator(Some("upgrade_cluster"))),
    // A backup contains all data and the verifiers of all passwords.
    ("/backup/pin", &["POST"], Administrator(Some("backup"))),
    ("/backup/pin-stale", &["POST"], Administrator(Some("backup"))),
    ("/backup/read", &["POST"], Administrator(None)),
];

/// The first segments of the schema registry's paths.
const REGISTRY: &[&str] = &["schemas", "subjects", "compatibility", "config", "mode", "contexts", "associations"];

const PERSISTENT: &str = "/event_store.client.persistent_subscriptions.PersistentSubscriptions";
const OPERATIONS: &str = "/event_store.client.operations.Operations";

/// Service, methods and rule.
const GRPC_METHODS: &[(&str, &[&str], RouteRule)] = &[
    ("/event_store.client.streams.Streams", &["Append", "Read", "BatchAppend", "Delete", "Tombstone"], ByHandler),
    ("/kurrentdb.protocol.v2.streams.StreamsService", &["AppendSession", "AppendRecords"], ByHandler),
    ("/umadb.v1.DCB", &["Append", "Read", "Subscribe", "Head", "GetTrackingInfo"], ByHandler),
    (
        PERSISTENT,
        &["Read", "Create", "Update", "Delete", "GetInfo", "List", "ReplayParked", "TruncateParked"],
        ByHandler,
    ),
    (PERSISTENT, &["RestartSubsystem"], Cluster(Alter, Some("restart_subscriptions"))),
    (OPERATIONS, &["StartScavenge"], Cluster(Alter, Some("start_scavenge"))),
    (OPERATIONS, &["StopScavenge"], Cluster(Alter, Some("stop_scavenge"))),
    // KurrentDB's clients call these two before they send credentials.
    ("/event_store.client.gossip.Gossip", &["Read"], Public),
    ("/event_store.client.server_features.ServerFeatures", &["GetSupportedMethods"], Public),
    ("/grpc.health.v1.Health", &["Check"], Public),
    ("/grpc.health.v1.Health", &["Watch"], SignedIn),
];

/// `path` is compared as the router compares it: without decoding or normalization.
pub(crate) fn rule_of(method: &Method, path: &str) -> RouteRule {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let (service, call) = path.rsplit_once('/').unwrap_or_default();
    GRPC_METHODS
        .iter()
        .find(|(listed, calls, _)| *listed == service && calls.contains(&call))
        .or_else(|| ROUTES.iter().find(|(pattern, methods, _)| methods.contains(&method) && matches(pattern, path)))
        .map(|(.., rule)| *rule)
        .or_else(|| REGISTRY.contains(&path.split('/').nth(1)?).then_some(Registry))
        .unwrap_or(Administrator(None))
}

fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    pattern.split('/').all(|wanted| segments.next().is_some_and(|segment| wanted == "*" || wanted == segment))
        && segments.next().is_none()
}
