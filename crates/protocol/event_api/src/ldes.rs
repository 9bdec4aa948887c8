//! Publishes a category of events as a Linked Data Event Stream, LDES 1.0 (`docs/reference/ldes.md`). A *category* is
//! all streams whose names begin with the same word, such as `order-1` and `order-2`.
//!
//! That is a standard by which clients replicate a data set over plain HTTP: they follow links between pages of
//! JSON-LD. A complete page never gets new events, so caches can keep it. This file has the routes.
//!
//! `tree` divides the positions into pages, `publication` writes them as JSON-LD, and `member` converts one event.

mod member;
mod publication;
mod tree;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_event_store::EventStore;
use daybook_listen::route::Permission::ByHandler;
use daybook_listen::route::{Client, Path, Problem, Route, Routes, State, blocking};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

use crate::ldes::publication::Publication;
use crate::ldes::tree::PageRange;

const JSON_LD: &str = "application/ld+json";
/// One day, because erased events must also leave the caches.
const IMMUTABLE: &str = "max-age=86400, immutable";

pub fn routes(store: EventStore) -> Routes {
    let route = |path, summary| {
        Route::get(path, summary, ByHandler("READ on the category or its topic")).returns::<Value>(200, JSON_LD)
    };

    Routes::group("Linked Data Event Streams", store)
        .add(route("/ldes/{category}", "Get the root node of a published category"), root)
        .add(route("/ldes/{category}/{positions}", "Get a page of a published category"), page)
        .finish()
}

async fn root(
    State(store): State<EventStore>,
    client: Client,
    Path(category): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let publication = Publication::open(store.for_caller(client.0.clone()), &category).await?;
    blocking(move || Ok(respond(&client, &headers, &publication.root()?))).await?
}

async fn page(
    State(store): State<EventStore>,
    client: Client,
    Path((category, positions)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let publication = Publication::open(store.for_caller(client.0.clone()), &category).await?;
    // After a restore to an earlier point, the same positions get other events. The names of pages then end with a dot
    // and the id of the new *timeline*, so that an old link is not answered with other events.
    let (range, timeline) = positions.split_at(positions.find('.').unwrap_or(positions.len()));
    let range = PageRange::parse(range).ok_or_else(|| {
        Problem::not_found("unknown-page", format!("page {positions:.50} does not exist; begin at /ldes/{category}"))
    })?;
    if timeline != publication.timeline {
        let detail = format!("page {positions:.50} is from before a restore; begin at /ldes/{category}");
        return Err(Problem::new(StatusCode::GONE, "lost-page", "the page belongs to another history", detail));
    }

    let content = range.read(&publication.store, &publication.topic).await?;
    blocking(move || respond(&client, &headers, &publication.page(range, &content))).await
}

fn respond(client: &Client, request: &HeaderMap, document: &Value) -> Response {
    let body = document.to_string();
    let tag = format!("\"{:032x}\"", xxh3_128(body.as_bytes()));
    let known = request.get_all(header::IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
    let is_unchanged = known.flat_map(|tags| tags.split(',')).any(|known| known == "*" || known.trim().ends_with(&tag));

    let audience = if client.is_anonymous() { "public" } else { "private" };
    let lifetime = if document["ldes:immutable"] == true { IMMUTABLE } else { "no-cache" };
    let headers = [(header::CACHE_CONTROL, format!("{audience}, {lifetime}")), (header::ETAG, tag)];

    if is_unchanged {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, [(header::CONTENT_TYPE, JSON_LD)], body).into_response()
}
