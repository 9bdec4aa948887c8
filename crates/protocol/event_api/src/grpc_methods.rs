//! Lists the gRPC methods of the event store, each with the permission that the HTTP listener checks before the call.
//! Only administrators can call a method that is not listed here, so a new one is never open by accident.
//!
//! `ByHandler` means that the rights depend on the streams or groups in the request, so the handler checks them.
//! `audited` gives the name under which a call is recorded in the audit topic.

use daybook_auth::Operation::Alter;
use daybook_listen::route::Permission::{ByHandler, Cluster, Public, SignedIn};
use daybook_listen::route::Route;

const PERSISTENT: &str = "event_store.client.persistent_subscriptions.PersistentSubscriptions";
const OPERATIONS: &str = "event_store.client.operations.Operations";

const CHECKED_BY_HANDLER: &[(&str, &[&str])] = &[
    ("event_store.client.streams.Streams", &["Append", "Read", "BatchAppend", "Delete", "Tombstone"]),
    ("kurrentdb.protocol.v2.streams.StreamsService", &["AppendSession", "AppendRecords"]),
    ("umadb.v1.DCB", &["Append", "Read", "Subscribe", "Head", "GetTrackingInfo"]),
    (PERSISTENT, &["Read", "Create", "Update", "Delete", "GetInfo", "List", "ReplayParked", "TruncateParked"]),
];

pub fn grpc_methods() -> Vec<Route> {
    let mut all = vec![
        Route::grpc(PERSISTENT, "RestartSubsystem", Cluster(Alter)).audited("restart_subscriptions"),
        Route::grpc(OPERATIONS, "StartScavenge", Cluster(Alter)).audited("start_scavenge"),
        Route::grpc(OPERATIONS, "StopScavenge", Cluster(Alter)).audited("stop_scavenge"),
        // KurrentDB's clients call these two before they send credentials.
        Route::grpc("event_store.client.gossip.Gossip", "Read", Public),
        Route::grpc("event_store.client.server_features.ServerFeatures", "GetSupportedMethods", Public),
        Route::grpc("grpc.health.v1.Health", "Check", Public),
        Route::grpc("grpc.health.v1.Health", "Watch", SignedIn),
    ];

    for (service, methods) in CHECKED_BY_HANDLER {
        all.extend(methods.iter().map(|method| Route::grpc(service, method, ByHandler("rights on what it names"))));
    }
    all
}
