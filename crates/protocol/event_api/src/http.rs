//! The HTTP/JSON API of the event store, with server-sent events for subscriptions.
//!
//! Handlers only translate: requests into calls of `daybook_event_store`, results into JSON, and errors into problem
//! documents (RFC 9457). `openapi.json` describes the paths and is served too; a test checks that it matches the
//! routes.
//!
//! Everything a peer can make large has a maximum in [`limits`].

mod append;
mod error;
mod event_json;
mod limits;
mod meter;
mod missed_events;
mod parameters;
mod problem;
mod read_all;
mod read_several;
mod read_stream;
mod request;
mod scavenge;
mod settings;
mod sse;
mod stage;
mod streams;
mod subscribe;
#[cfg(test)]
mod tests;
mod token;
mod write_json;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use daybook_event_store::EventStore;
use tokio::sync::{Semaphore, watch};

pub use self::problem::Problem;

/// The OpenAPI 3.1 description of this API.
const OPENAPI: &str = include_str!("../openapi.json");

#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// Turns true when event streams have to end.
    pub stopping: watch::Receiver<bool>,
    /// How long a read waits until its token is applied.
    pub token_wait_max: Duration,
    /// An event stream sends a keep-alive comment after this time without a message.
    pub keep_alive: Duration,
    /// Maximum concurrent event streams.
    pub followers_max: usize,
}

impl HttpOptions {
    pub fn new(stopping: watch::Receiver<bool>) -> Self {
        Self {
            stopping,
            token_wait_max: Duration::from_secs(10),
            keep_alive: Duration::from_secs(15),
            followers_max: 4096,
        }
    }
}

/// The routes, without a fallback: the owner of the port handles unknown paths.
pub fn routes(store: EventStore, options: HttpOptions) -> Router {
    let api = Arc::new(Shared {
        unrestricted_store: store,
        followers: Arc::new(Semaphore::new(options.followers_max)),
        options,
    });
    let mut router = Router::new();
    for (path, methods) in table() {
        router = router.route(path, methods.route_layer(meter::PathMeter::new(path)));
    }
    router.method_not_allowed_fallback(async || Problem::method_not_allowed()).with_state(api)
}

/// What a handler receives.
#[derive(Debug)]
struct Api {
    /// Limited to the client of the request.
    store: EventStore,
    shared: SharedApi,
}

/// State shared by all handlers.
#[derive(Debug)]
struct Shared {
    unrestricted_store: EventStore,
    options: HttpOptions,
    /// One permit per event stream.
    followers: Arc<Semaphore>,
}

type SharedApi = Arc<Shared>;

impl FromRequestParts<SharedApi> for Api {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, api: &SharedApi) -> Result<Self, Infallible> {
        Ok(Self {
            store: crate::caller::store_for(&api.unrestricted_store, &request.extensions),
            shared: Arc::clone(api),
        })
    }
}

fn table() -> Vec<(&'static str, MethodRouter<SharedApi>)> {
    vec![
        ("/openapi.json", get(openapi)),
        ("/append", post(append::to_several)),
        ("/read", post(read_several::pages)),
        ("/all", get(read_all::get_all)),
        ("/query", post(read_all::post_query)),
        ("/categories", get(streams::categories)),
        ("/scavenge", get(scavenge::show).post(scavenge::start).delete(scavenge::stop)),
        ("/streams", get(streams::list)),
        ("/streams/{stream}", get(read_stream::page).post(append::to_one).delete(streams::delete)),
        ("/streams/{stream}/info", get(streams::info)),
        ("/streams/{stream}/settings", get(settings::show).put(settings::replace)),
        ("/streams/{stream}/{version}", get(read_stream::raw)),
    ]
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}
