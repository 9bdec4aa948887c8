//! Limits the event store to what the client of a request may do.

use axum::http::Extensions;
use daybook_auth::Identity;
use daybook_event_store::EventStore;

/// The HTTP listener adds an identity to every request. Only a program that mounts these routes itself can omit it.
pub(crate) fn store_for(store: &EventStore, request: &Extensions) -> EventStore {
    request.get::<Identity>().map_or_else(|| store.clone(), |caller| store.for_caller(caller.clone()))
}
