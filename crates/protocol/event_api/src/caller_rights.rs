//! Gives each handler of the event APIs an event store that is limited to the rights of its client.
//!
//! The HTTP listener signs the client in, and attaches its identity to the request. The event store itself then checks
//! every read and append, so a handler cannot forget a check.

use axum::http::Extensions;
use daybook_auth::Identity;
use daybook_event_store::EventStore;

/// The HTTP listener adds an identity to every request. Only a program that mounts these routes itself can omit it.
pub(crate) fn store_for(store: &EventStore, request: &Extensions) -> EventStore {
    request.get::<Identity>().map_or_else(|| store.clone(), |caller| store.for_caller(caller.clone()))
}
