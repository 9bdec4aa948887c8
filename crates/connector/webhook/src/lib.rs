//! Webhooks in both directions.
//!
//! - `source`: an endpoint that checks requests, and stores them as events
//! - `sink`: a request to a receiver for each change
//! - `standard`: the signature of Standard Webhooks, which both use

pub mod sink;
pub mod source;

mod standard;
