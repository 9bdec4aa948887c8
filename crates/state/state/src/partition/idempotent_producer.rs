//! Keeps the retry of an idempotent producer from being appended twice.
//!
//! Such a producer numbers its records, and can have five batches in flight. So the partition remembers its last five
//! batches, in a *window*. A batch that equals one of them gets the original offsets, and one that leaves a gap in the
//! numbers is refused.
//!
//! The rules are Kafka's (KIP-98; `ProducerAppendInfo` and `ProducerStateEntry` in Apache Kafka).

use std::collections::VecDeque;

use bytes::Bytes;
use daybook_command::{AppendRefusal, Appended};
use daybook_record::{BatchHeader, NO_SEQUENCE, sequence_plus};
use daybook_types::codec::{Codec, DecodeError, Layout, Reader, ToEnd, Writer};
use daybook_types::{Offset, ProducerEpoch, TimestampMs};

/// Maximum producers tracked per partition; beyond it, those idle longest are evicted. Ids are never reused, so an
/// evicted producer that returns is simply unknown, and its next batch is accepted as in Kafka. Producers with an open
/// transaction are never evicted; the number of transactional ids bounds them.
pub const PRODUCERS_MAX: usize = 10_000;

/// Batches remembered, as many as a producer may have in flight.
const BATCHES_REMEMBERED: usize = 5;

const FORMAT_VERSION: u8 = 3;

/// The last batches of one producer in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ProducerWindow {
    epoch: i16,
    /// When the last batch was applied, in the log's time.
    pub last_time: TimestampMs,
    /// Offset of the first record of the transaction that the producer has open here.
    #[codec(with = OffsetOrNone)]
    open_from: Option<Offset>,
    #[codec(with = ToEnd)]
    batches: VecDeque<SentBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
struct SentBatch {
    first_sequence: i32,
    last_sequence: i32,
    base_offset: Offset,
    next_offset: Offset,
    log_append_time: TimestampMs,
}

/// The result of checking a batch against the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    Take,
    /// The batch is a retry; this is the original answer.
    Repeat(Appended),
}

impl ProducerWindow {
    pub(crate) fn new(header: &BatchHeader) -> Self {
        Self { epoch: header.producer_epoch.0, batches: VecDeque::new(), open_from: None, last_time: TimestampMs::NONE }
    }

    pub fn epoch(&self) -> ProducerEpoch {
        ProducerEpoch(self.epoch)
    }

    /// Sequence number of the last record; none after an epoch began and before its first batch.
    pub fn last_sequence(&self) -> Option<i32> {
        self.batches.back().map(|sent| sent.last_sequence)
    }

    /// Offset of the first record of the transaction that the producer has open here.
    pub fn open_from(&self) -> Option<Offset> {
        self.open_from
    }

    pub(crate) fn judge(&self, header: &BatchHeader, start: Offset) -> Result<SequenceCheck, AppendRefusal> {
        let epoch = header.producer_epoch.0;
        let sequence = header.base_sequence;
        if epoch < self.epoch {
            return Err(AppendRefusal::ProducerFenced { epoch, current: self.epoch });
        }
        if self.open_from.is_some() && !header.is_transactional() {
            return Err(AppendRefusal::NotTransactional);
        }
        let last = match self.batches.back() {
            Some(last) if epoch == self.epoch => last,
            // Sequences restart in a new epoch, which a marker may have started.
            last => {
                let last = last.map_or(NO_SEQUENCE, |last| last.last_sequence);
                return if sequence == 0 {
                    Ok(SequenceCheck::Take)
                } else {
                    Err(AppendRefusal::OutOfOrderSequence { sequence, last })
                };
            }
        };
        let repeated =
            |sent: &&SentBatch| sent.first_sequence == sequence && sent.last_sequence == header.last_sequence();
        if let Some(sent) = self.batches.iter().find(repeated) {
            return Ok(SequenceCheck::Repeat(Appended {
                base_offset: sent.base_offset,
                next_offset: sent.next_offset,
                log_append_time: sent.log_append_time,
                start_offset: start,
            }));
        }
        if sequence_plus(last.last_sequence, 1) == sequence {
            Ok(SequenceCheck::Take)
        } else {
            Err(AppendRefusal::OutOfOrderSequence { sequence, last: last.last_sequence })
        }
    }

    pub(crate) fn note(&mut self, header: &BatchHeader, answer: &Appended, time: TimestampMs) {
        if header.producer_epoch.0 != self.epoch {
            self.epoch = header.producer_epoch.0;
            self.batches.clear();
        }
        if self.batches.len() == BATCHES_REMEMBERED {
            self.batches.pop_front();
        }
        self.batches.push_back(SentBatch {
            first_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset: answer.base_offset,
            next_offset: answer.next_offset,
            log_append_time: answer.log_append_time,
        });
        if header.is_transactional() {
            self.open_from.get_or_insert(answer.base_offset);
        }
        self.last_time = time;
    }

    /// Ends the open transaction, if any, and returns its first offset. A marker with a later epoch starts that epoch.
    pub(crate) fn end_transaction(&mut self, epoch: ProducerEpoch, time: TimestampMs) -> Option<Offset> {
        if epoch.0 > self.epoch {
            self.epoch = epoch.0;
            self.batches.clear();
        }
        self.last_time = time;
        self.open_from.take()
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(self))
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut from = Reader::new(bytes);
        let found = from.format_version(FORMAT_VERSION)?;
        if found < FORMAT_VERSION {
            return Err(DecodeError::OlderFormat { found });
        }
        from.get()
    }
}

/// An offset, or [`Offset::NONE`].
struct OffsetOrNone;

impl Layout<Option<Offset>> for OffsetOrNone {
    fn write(offset: &Option<Offset>, out: &mut Writer) {
        out.put(&offset.unwrap_or(Offset::NONE));
    }

    fn read(from: &mut Reader) -> Result<Option<Offset>, DecodeError> {
        let offset: Offset = from.get()?;
        Ok((offset != Offset::NONE).then_some(offset))
    }
}
