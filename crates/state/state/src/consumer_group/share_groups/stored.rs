//! Encodes the progress of one share group in one partition for a checkpoint.
//!
//! A share group (KIP-932) acknowledges records one by one. The value has an epoch, the offset below which all records
//! are finished, and then the *runs*: ranges of later records that are in the same state and were delivered equally
//! often. This is disk format.

use bytes::Bytes;
use daybook_command::{SharePartitionState, ShareRun};
use daybook_types::Offset;
use daybook_types::codec::DecodeError;

const FORMAT_VERSION: u8 = 1;

pub fn encode_share_partition(state: &SharePartitionState) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.i32(state.epoch);
        out.i64(state.start.0);
        for run in &state.runs {
            out.i64(run.first.0);
            out.i64(run.last.0);
            out.bool(run.is_done);
            out.u16(run.deliveries);
        }
    })
}

pub fn decode_share_partition(bytes: Bytes) -> Result<SharePartitionState, DecodeError> {
    daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
        let epoch = from.i32()?;
        let start = Offset(from.i64()?);
        let runs = from.list_to_end(|from| {
            let first = Offset(from.i64()?);
            let last = Offset(from.i64()?);
            Ok(ShareRun { first, last, is_done: from.bool()?, deliveries: from.u16()? })
        })?;
        Ok(SharePartitionState { epoch, start, runs })
    })
}
