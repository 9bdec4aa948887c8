//! Copies the index store of format 3 into a new one, and converts the values whose layout has changed since.
//! `docs/formats/index.md` at commit f50e8460 describes the old layouts.
//!
//! Definitions, and the progress that a source or a sink keeps in its own format, are copied as they are. The
//! [`crate::SqlMigration`] converts them afterwards.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use daybook_command::{HostPort, Listeners, MemberInfo, MemberProfile};
use daybook_kv::{KvError, Op, Space, Store};
use daybook_record::erasure_rule::SelectorKind;
use daybook_types::codec::{DecodeError, Reader, Writer, encode};
use daybook_types::{Offset, RulesVersion, TopicId};

use super::stream_index;
use crate::Progress;

/// The rules that the converted state follows. A later upgrade of the rules is an entry of the log, as usual.
const RULES: RulesVersion = RulesVersion(7);
/// The keys and values of one commit.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The last byte of the key under which the space `partitions` has the ends of a partition's files.
const FILE_ENDS: u8 = 1;
/// The end of the key under which the space `sinks` has a sink itself, and not one of its parked rows.
const SINK_HEAD: [u8; 8] = [0; 8];

/// Writes to the new store in batches of a limited size.
pub(super) struct BatchWriter<'a> {
    store: &'a Store,
    progress: &'a mut Progress,
    batch: Vec<Op>,
    batch_bytes: usize,
}

pub(super) fn convert(old: &Store, new: &Store, progress: &mut Progress) -> Result<(), Box<dyn Error>> {
    let mut writer = BatchWriter { store: new, progress, batch: Vec::new(), batch_bytes: 0 };
    for space in Space::ALL {
        for entry in old.scan(space, &[]) {
            let (key, value) = entry?;
            let converted = converted(space, &key, value).map_err(|error| format!("in {space:?}: {error}"))?;
            converted.map_or(Ok(()), |value| writer.put(space, key, value))?;
        }
    }

    stream_index::add_new_entries(old, &mut writer)?;
    Ok(writer.commit()?)
}

impl BatchWriter<'_> {
    /// A later call for the same key replaces the value.
    pub fn put(&mut self, space: Space, key: Bytes, value: Bytes) -> Result<(), KvError> {
        self.batch_bytes += key.len() + value.len();
        self.batch.push(Op::Put { space, key, value });
        if self.batch_bytes < BATCH_BYTES_MAX { Ok(()) } else { self.commit() }
    }

    fn commit(&mut self) -> Result<(), KvError> {
        self.progress.advance(self.batch.len());
        self.batch_bytes = 0;
        self.store.commit(std::mem::take(&mut self.batch))
    }
}

/// The value in the current format. `None` if that has no such key.
fn converted(space: Space, key: &[u8], value: Bytes) -> Result<Option<Bytes>, DecodeError> {
    let convert: fn(u8, &mut Reader) -> Result<Bytes, DecodeError> = match (space, key) {
        (Space::Meta, b"former names") => return Ok(None),
        (Space::Meta, b"rules") => return Ok(Some(encode(1, |out| out.put(&RULES)))),
        (Space::Meta, b"members") => members,
        (Space::Topics, _) => topic,
        (Space::Partitions, [.., FILE_ENDS]) => file_ends,
        (Space::Sources, _) => source,
        (Space::Sinks, _) if key.ends_with(&SINK_HEAD) => sink,
        (Space::Erasures, _) => erasure,
        _ => return Ok(Some(value)),
    };

    let mut from = Reader::new(value);
    let converted = convert(from.u8()?, &mut from)?;
    from.expect_end()?;
    Ok(Some(converted))
}

/// Two tags have said which of the optional fields of a member follow.
fn members(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    let next_node = from.u32()?;
    let members = from.list(|from| {
        let node = from.get()?;
        let incarnation = from.get()?;
        let listeners = match from.u8()? {
            0 => None,
            tag => {
                let [kafka, http, sql]: [HostPort; 3] = [from.get()?, from.get()?, from.get()?];
                let extra_kafka = if tag == 2 { from.get()? } else { BTreeMap::new() };
                Some(Listeners { kafka, http, sql, extra_kafka })
            }
        };

        let flags = from.u8()?;
        let rack = if flags & 1 == 0 { None } else { Some(from.get()?) };
        let profile = if flags & 2 == 0 { MemberProfile::default() } else { from.get()? };
        let version = from.get()?;
        let rules_max = from.get::<RulesVersion>()?.max(RULES);
        Ok(MemberInfo { node, incarnation, listeners, rack, profile, version, rules_max })
    })?;

    Ok(encode(version, |out| {
        out.u32(next_node);
        out.put(&members);
        out.raw(&from.rest());
    }))
}

/// The topic counts as created by a user, and its leader epochs stay the terms of the log.
fn topic(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    Ok(encode(version, |out| {
        out.raw(&from.rest());
        out.bool(false);
        out.i32(0);
    }))
}

/// Version 1 lacks the generations of the segments, and versions 1 and 2 lack the compacted offset.
fn file_ends(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    const SEGMENT_BYTES: usize = 5 * size_of::<u64>();
    let mut out = Writer::default();
    out.u8(3);

    let count = from.u32()?;
    out.u32(count);
    out.i64(if version < 3 { 0 } else { from.i64()? });
    for _ in 0..count {
        out.raw(&from.take(SEGMENT_BYTES)?);
        out.u32(if version < 2 { 0 } else { from.u32()? });
    }
    Ok(out.into_bytes())
}

/// The version has said whether the lists of topics follow the step. Now a flag does.
fn source(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    let step = from.u64()?;
    Ok(encode(3, |out| {
        out.u64(step);
        out.bool(version == 2);
        out.raw(&from.rest());
    }))
}

/// Adds the number of needed offsets in deleted topics, which was not counted, before the optional mark.
fn sink(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    let mut out = Writer::default();
    out.u8(version);

    out.u32(from.u32()?);
    out.bytes(&from.slice()?);
    out.put(&from.get::<Option<daybook_command::NeededRecords>>()?);
    out.bytes(&from.slice()?);
    out.bytes(&from.slice()?);
    out.u64(from.u64()?);
    out.u64(from.u64()?);
    out.put(&from.get::<Option<Vec<Offset>>>()?);

    out.u64(0);
    out.raw(&from.rest());
    Ok(out.into_bytes())
}

/// Each rule gets an empty list of fields by schema version, because all its records have the first version.
fn erasure(version: u8, from: &mut Reader) -> Result<Bytes, DecodeError> {
    /// Copies the next field, which has the type `T`.
    fn copy<T: daybook_types::codec::Codec>(from: &mut Reader, out: &mut Writer) -> Result<(), DecodeError> {
        from.get::<T>().map(|field| out.put(&field))
    }
    let mut writer = Writer::default();
    let out = &mut writer;
    out.u8(version);

    // The ids, the LSN and the time, the user, the views, and whether it ends the restore window.
    copy::<(u128, Option<u128>)>(from, out)?;
    copy::<(u64, i64)>(from, out)?;
    copy::<String>(from, out)?;
    copy::<(Vec<String>, Vec<String>)>(from, out)?;
    copy::<bool>(from, out)?;

    let count = from.u32()?;
    out.u32(count);
    for _ in 0..count {
        // The topic and the salt, two names, the selectors, the fields, the ends, and whether keys stay.
        copy::<(TopicId, TopicId)>(from, out)?;
        copy::<(String, String)>(from, out)?;
        copy::<(Vec<SelectorKind>, Vec<[u8; 16]>)>(from, out)?;
        copy::<Vec<Vec<String>>>(from, out)?;
        copy::<(Vec<Offset>, Vec<Offset>)>(from, out)?;
        copy::<bool>(from, out)?;
        out.count(0);
    }
    Ok(writer.into_bytes())
}
