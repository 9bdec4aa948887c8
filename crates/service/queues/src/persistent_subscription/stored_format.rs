//! Encodes a persistent subscription for the log, which stores it as opaque bytes (`docs/formats/subscription.md`).
//!
//! The value has a format version, flags, the checkpoint from which delivery continues after a restart, and the
//! definition as JSON. Deliveries and their counts are not stored.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::persistent_subscription::definition::Definition;

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 10;
const HAS_ADVANCED: u8 = 1;

/// How far the consumers of a subscription have finished its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SubscriptionProgress {
    /// All items below this are finished. It is a version for a stream, otherwise a position.
    pub checkpoint: u64,
    /// False while the checkpoint is still the configured start, because the consumers have not finished anything.
    pub has_advanced: bool,
}

#[derive(Debug, Error)]
pub(crate) enum BodyFault {
    #[error("it is too short: {bytes} bytes")]
    Short { bytes: usize },
    #[error("its format version is {version}, this server supports {VERSION}")]
    Version { version: u8 },
    #[error("it has unknown flags {flags:#x}")]
    Flags { flags: u8 },
    #[error("its definition can't be read: {0}")]
    Definition(#[from] serde_json::Error),
}

pub(crate) fn encode(progress: SubscriptionProgress, definition: &Definition) -> Bytes {
    let json = serde_json::to_vec(definition).expect("a definition has text keys only");
    let mut body = BytesMut::with_capacity(HEAD_BYTES + json.len());
    body.put_u8(VERSION);
    body.put_u8(if progress.has_advanced { HAS_ADVANCED } else { 0 });
    body.put_u64(progress.checkpoint);
    body.put_slice(&json);
    body.freeze()
}

pub(crate) fn decode(body: &[u8]) -> Result<(SubscriptionProgress, Definition), BodyFault> {
    let (head, json) = body.split_first_chunk::<HEAD_BYTES>().ok_or(BodyFault::Short { bytes: body.len() })?;
    let [version, flags, checkpoint @ ..] = head;
    if *version != VERSION {
        return Err(BodyFault::Version { version: *version });
    }
    if *flags > HAS_ADVANCED {
        return Err(BodyFault::Flags { flags: *flags });
    }
    let progress =
        SubscriptionProgress { checkpoint: u64::from_be_bytes(*checkpoint), has_advanced: *flags == HAS_ADVANCED };
    Ok((progress, serde_json::from_slice(json)?))
}
