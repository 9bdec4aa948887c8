//! Messages of consensus, as another member sends them.

use bytes::Bytes;
use daybook_consensus::Inbound;

use crate::DecodeOutcome;

pub fn consensus_message(bytes: &[u8]) -> DecodeOutcome {
    DecodeOutcome::of(&Inbound::default().deliver(Bytes::copy_from_slice(bytes)))
}
