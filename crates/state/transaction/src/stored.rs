//! The checkpoint encoding of a transactional id.

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader};
use daybook_types::{GroupId, Lsn, ProducerEpoch, ProducerId, TimestampMs};

use crate::{Open, Phase, Transactional};

const FORMAT_VERSION: u8 = 1;

const EMPTY: u8 = 0;
const ONGOING: u8 = 1;
const COMMITTED: u8 = 2;
const ABORTED: u8 = 3;

impl Transactional {
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.i64(self.producer.0);
            out.i16(self.epoch.0);
            out.i64(self.previous_producer.0);
            out.i16(self.previous_epoch.0);
            out.i32(self.timeout_ms);
            out.i64(self.updated.0);
            match &self.phase {
                Phase::Empty => out.u8(EMPTY),
                Phase::Committed => out.u8(COMMITTED),
                Phase::Aborted => out.u8(ABORTED),
                Phase::Ongoing(open) => {
                    out.u8(ONGOING);
                    out.i64(open.started.0);
                    out.count(open.partitions.len());
                    for partition in &open.partitions {
                        out.partition(*partition);
                    }
                    out.count(open.groups.len());
                    for group in &open.groups {
                        out.text(group.as_str());
                    }
                }
            }

            out.u64(self.ended.0);
            out.u64(self.sent_offsets.0);
        })
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, read)
    }
}

fn read(from: &mut Reader) -> Result<Transactional, DecodeError> {
    Ok(Transactional {
        producer: ProducerId(from.i64()?),
        epoch: ProducerEpoch(from.i16()?),
        previous_producer: ProducerId(from.i64()?),
        previous_epoch: ProducerEpoch(from.i16()?),
        timeout_ms: from.i32()?,
        updated: TimestampMs(from.i64()?),
        phase: match from.u8()? {
            EMPTY => Phase::Empty,
            ONGOING => Phase::Ongoing(open(from)?),
            COMMITTED => Phase::Committed,
            ABORTED => Phase::Aborted,
            _ => return Err(DecodeError::Malformed),
        },
        ended: Lsn(from.u64()?),
        sent_offsets: Lsn(from.u64()?),
    })
}

fn open(from: &mut Reader) -> Result<Open, DecodeError> {
    Ok(Open {
        started: TimestampMs(from.i64()?),
        partitions: from.list(Reader::partition)?.into_iter().collect(),
        groups: from.list(|from| Ok(GroupId::new(&from.text()?)))?.into_iter().collect(),
    })
}
