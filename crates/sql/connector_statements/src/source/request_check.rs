//! What the node sends to the SQL process, so that it evaluates the option `check` of a webhook source.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A condition in SQL, and the values of its columns.
#[derive(Serialize, Deserialize)]
pub struct RequestCheck {
    pub source: String,
    pub condition: String,
    pub body: Bytes,
    /// A JSON object with names in lower case.
    pub headers: String,
    pub secret: Option<String>,
    pub received_ms: i64,
}
