//! The records that make the row of one key in one partition, and their stored form (`docs/formats/views.md`).

use bytes::{Buf, BufMut, Bytes};
use daybook_dataflow::{DataflowError, KeyedChange};
use daybook_record::Record;
use daybook_types::{Offset, PartitionIndex, TimestampMs};

/// In place of a length.
const NULL: u32 = u32::MAX;
/// The offset, the time, two counts and two lengths.
const RECORD_BYTES_MIN: usize = 30;

pub(super) struct KeyRecords {
    pub partition: PartitionIndex,
    /// The last record, and then the earlier ones that have values which it omits. Each has the columns that it omits.
    pub records: Vec<(Record, Vec<usize>)>,
}

impl KeyRecords {
    /// The records after `change`, which comes from `record`.
    pub fn after(previous: Option<Self>, change: &KeyedChange, record: Record) -> Self {
        let mut needed = change.kept.clone();
        let mut records = vec![(record, change.kept.clone())];
        for (earlier, omitted) in previous.into_iter().flat_map(|previous| previous.records) {
            if earlier.offset.0 < change.offset && needed.iter().any(|column| !omitted.contains(column)) {
                needed.retain(|column| omitted.contains(column));
                records.push((earlier, omitted));
            }
        }
        Self { partition: PartitionIndex(change.partition), records }
    }

    /// Whether the last of the `encoded` records is that of `change`.
    pub fn is_of(mut encoded: &[u8], change: &KeyedChange) -> bool {
        encoded.try_get_i32().ok() == Some(change.partition) && encoded.try_get_i64().ok() == Some(change.offset)
    }

    pub fn encode(&self) -> Box<[u8]> {
        let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let sizes =
            self.records.iter().map(|(record, _)| RECORD_BYTES_MIN + length(&record.key) + length(&record.value));
        let mut out = Vec::with_capacity(size_of::<i32>() + sizes.sum::<usize>());

        out.put_i32(self.partition.0);
        for (record, omitted) in &self.records {
            out.put_i64(record.offset.0);
            out.put_i64(record.timestamp.0);
            out.put_u16(omitted.len() as u16);
            omitted.iter().for_each(|column| out.put_u16(*column as u16));
            put_part(&mut out, record.key.as_deref());
            put_part(&mut out, record.value.as_deref());
            out.put_u32(record.headers.len() as u32);
            for (name, value) in &record.headers {
                put_part(&mut out, Some(name));
                put_part(&mut out, value.as_deref());
            }
        }
        out.into()
    }

    pub fn decode(encoded: Box<[u8]>) -> Result<Self, DataflowError> {
        let mut bytes = Bytes::from(encoded);
        let partition = PartitionIndex(bytes.try_get_i32().map_err(|_| DataflowError::Malformed)?);

        let mut records = Vec::with_capacity(1);
        while records.is_empty() || !bytes.is_empty() {
            records.push(take_record(&mut bytes).ok_or(DataflowError::Malformed)?);
        }
        Ok(Self { partition, records })
    }
}

fn put_part(out: &mut Vec<u8>, part: Option<&[u8]>) {
    out.put_u32(part.map_or(NULL, |part| part.len() as u32));
    out.put_slice(part.unwrap_or_default());
}

fn take_record(bytes: &mut Bytes) -> Option<(Record, Vec<usize>)> {
    let offset = Offset(bytes.try_get_i64().ok()?);
    let timestamp = TimestampMs(bytes.try_get_i64().ok()?);
    let count = bytes.try_get_u16().ok()?;
    let omitted = (0..count).map(|_| bytes.try_get_u16().ok().map(usize::from)).collect::<Option<_>>()?;

    let key = take_part(bytes)?;
    let value = take_part(bytes)?;
    let count = bytes.try_get_u32().ok()?;
    let headers = (0..count).map(|_| Some((take_part(bytes)??, take_part(bytes)?))).collect::<Option<_>>()?;
    Some((Record { offset, timestamp, key, value, headers }, omitted))
}

fn take_part(bytes: &mut Bytes) -> Option<Option<Bytes>> {
    match bytes.try_get_u32().ok()? {
        NULL => Some(None),
        length => (length as usize <= bytes.len()).then(|| Some(bytes.split_to(length as usize))),
    }
}
