//! Encodes the state of consumer groups as the values of a checkpoint: committed offsets, the configs of a group, and
//! *pending* offsets, which wait for the end of a transaction.
//!
//! The files in `apply/kinds/` add the keys. These encodings are disk format (`docs/formats/index.md`).

use bytes::Bytes;
use daybook_command::CommittedOffset;
use daybook_types::codec::{DecodeError, Layout, ToEnd};
use daybook_types::{Lsn, Offset, TimestampMs};

use crate::consumer_group::configs::ConfigsOfGroup;
use crate::consumer_group::pending::PendingOffset;

const FORMAT_VERSION: u8 = 1;

/// The offset, with its group's protocol type.
pub fn encode_offset(offset: &CommittedOffset, protocol_type: &str) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.i64(offset.offset.0);
        out.i32(offset.leader_epoch);
        out.i64(offset.committed_at.0);
        for text in [protocol_type, &offset.metadata] {
            out.text(text);
        }
        if offset.is_mirrored {
            out.bool(true);
        }
    })
}

pub fn decode_offset(bytes: Bytes) -> Result<(CommittedOffset, String), DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
        let offset = Offset(from.i64()?);
        let leader_epoch = from.i32()?;
        let committed_at = TimestampMs(from.i64()?);
        let protocol_type = from.text()?;
        let metadata = from.text()?;
        let is_mirrored = !from.is_at_end() && from.bool()?;
        Ok((CommittedOffset { offset, leader_epoch, metadata, committed_at, is_mirrored }, protocol_type))
    })
}

pub fn encode_configs(configs: &ConfigsOfGroup) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| ToEnd::write(configs, out))
}

pub fn decode_configs(bytes: Bytes) -> Result<ConfigsOfGroup, DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, ToEnd::read)
}

/// Encodes a pending offset: its LSN, whether a later commit has replaced it (`superseded`), then the fields of a
/// committed offset.
pub fn encode_pending(pending: &PendingOffset) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.u64(pending.written_at.0);
        out.bool(pending.superseded);
        out.raw(&encode_offset(&pending.offset, &pending.protocol_type));
    })
}

pub fn decode_pending(bytes: Bytes) -> Result<PendingOffset, DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
        let written_at = Lsn(from.u64()?);
        let superseded = from.bool()?;
        let (offset, protocol_type) = decode_offset(from.rest())?;
        Ok(PendingOffset { offset, protocol_type, written_at, superseded })
    })
}
