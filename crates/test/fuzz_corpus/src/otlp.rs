//! A request of OTLP, as each signal in each encoding.

use bytes::Bytes;
use daybook_http_api::otlp::{Encoding, Row, Signal, for_each_row};
use daybook_types::TimestampMs;

use crate::DecodeOutcome;

/// The input is accepted if it has a row. Every row must be JSON.
pub fn otlp(bytes: &[u8]) -> DecodeOutcome {
    let mut outcome = DecodeOutcome::Refused;
    let mut check = |row: Row<'_>| {
        if let Row::Valid { json, .. } = row {
            assert!(serde_json::from_str::<serde_json::Value>(json).is_ok(), "{json}");
            outcome = DecodeOutcome::Accepted;
        }
    };

    for signal in [Signal::Traces, Signal::Logs] {
        for encoding in [Encoding::Protobuf, Encoding::Json] {
            let _ = for_each_row(signal, encoding, Bytes::copy_from_slice(bytes), TimestampMs(1), &mut check);
        }
    }
    outcome
}
