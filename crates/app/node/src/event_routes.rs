//! Collects the routes of the event store for the HTTP port: the gRPC protocols of KurrentDB and UmaDB, our own HTTP
//! API, and Linked Data Event Streams (LDES). All use the same `EventStore`. The signal `stopping` ends their
//! subscriptions when the node stops.

use daybook_event_api::http::{self, HttpOptions};
use daybook_event_api::{grpc_methods, kurrent, umadb};
use daybook_event_store::EventStore;
use daybook_handle::ServiceHandle;
use daybook_listen::route::Routes;
use daybook_queues::persistent_subscription::Subscriptions;
use tokio::sync::watch;

pub fn routes(
    store: &EventStore,
    subscriptions: ServiceHandle<Subscriptions>,
    stopping: &watch::Receiver<bool>,
) -> Routes {
    let kurrent_options = kurrent::Options { shutdown: Some(stopping.clone()), ..kurrent::Options::default() };
    let kurrent = kurrent::routes(store.clone(), kurrent_options.clone());
    let persistent = kurrent::persistent::routes(store.clone(), subscriptions.clone(), kurrent_options);
    let umadb_options = umadb::Options { stopping: Some(stopping.clone()), ..umadb::Options::default() };
    let umadb = umadb::routes(store.clone(), umadb_options);

    let [kurrent, persistent, umadb] =
        [kurrent, persistent, umadb].map(|each| each.into_axum_router().reset_fallback());
    Routes::grpc(kurrent.merge(persistent).merge(umadb), grpc_methods())
        .merge(http::routes(store.clone(), HttpOptions::new(stopping.clone())))
        .merge(http::persistent::routes(store.clone(), subscriptions))
        .merge(daybook_event_api::ldes::routes(store.clone()))
}
