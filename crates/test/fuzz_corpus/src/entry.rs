//! An entry of the log.

use bytes::{Bytes, BytesMut};
use daybook_command::Entry;

use crate::DecodeOutcome;

/// A decoded entry must round-trip through the encoder.
pub fn entry(bytes: &[u8]) -> DecodeOutcome {
    let decoded = Entry::decode(Bytes::copy_from_slice(bytes));
    if let Ok(entry) = &decoded {
        let mut again = BytesMut::new();
        entry.encode().iter().for_each(|part| again.extend_from_slice(part));
        assert_eq!(Entry::decode(again.freeze()).as_ref(), Ok(entry), "an entry survives encoding");
    }
    DecodeOutcome::of(&decoded)
}
