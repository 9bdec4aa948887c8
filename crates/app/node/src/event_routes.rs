//! The event store protocols served on the HTTP port, one per line.

use axum::Router;
use daybook_event_api::http::{self, HttpOptions};
use daybook_event_api::{kurrent, umadb};
use daybook_event_store::EventStore;
use daybook_persistent_subscription::Subscriptions;
use daybook_shards::ServiceHandle;
use tokio::sync::watch;

/// The router has no fallback, so it can be merged with others.
pub fn routes(
    store: &EventStore,
    subscriptions: ServiceHandle<Subscriptions>,
    stopping: &watch::Receiver<bool>,
) -> Router {
    let kurrent_options = kurrent::Options { shutdown: Some(stopping.clone()), ..kurrent::Options::default() };
    let kurrent = kurrent::routes(store.clone(), kurrent_options.clone());
    let persistent = kurrent::persistent::routes(store.clone(), subscriptions, kurrent_options);
    let umadb_options = umadb::Options { stopping: Some(stopping.clone()), ..umadb::Options::default() };
    let umadb = umadb::routes(store.clone(), umadb_options);

    Router::new()
        .merge(http::routes(store.clone(), HttpOptions::new(stopping.clone())))
        .merge(kurrent.into_axum_router().reset_fallback())
        .merge(persistent.into_axum_router().reset_fallback())
        .merge(umadb.into_axum_router().reset_fallback())
}
