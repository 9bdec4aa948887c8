//! Decides which keys of records an erasure by key means.
//!
//! A user gives the key `7`, but records have `07`, `{"id":7}` or Avro. A table takes all of them for one row, so an erasure
//! must remove all of them. But it cannot be undone, so it must not reach other people. The rule depends on the table:
//!
//! - **A table that owns its topic** defines what the keys mean. Each key of the same row is selected.
//! - **A source** writes one spelling. The given key is converted to it.
//! - **Any reader can create a table over a topic of producers,** also one whose primary key is only a region. So a key must
//!   also have all given values. `7` selects `{"id":7,"version":2}` only if some record has the key `{"id":7}`, which shows
//!   that this field is a whole key. Otherwise `7` is ambiguous.
//!
//! The *identity* of a key is its decoded form, which is equal for all keys of one row. A *form* is a given key,
//! rewritten so that the table can decode it. A table is *captured* if a source copies it from another database.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::error::ArrowError;
use daybook_format::json::{self, Kind};
use daybook_format::{Format, PathStep, split_prefix, value};
use daybook_handle::ShardClient;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{PartitionId, uuid_of_text};
use daybook_value::{NUMERIC, write_json_string};

use super::{KeyDecoder, KeyFormats, path_in_key};
use crate::definition::{Column, TableDefinition};
use crate::table::canonical_key::{KeyMatch, compare_values, values_of};

/// The index of a given key with each of its other spellings, or with `None` if that key is ambiguous.
pub type KeySpellings = BTreeSet<(usize, Option<Bytes>)>;

/// Collects the spellings of some keys, as one table reads them.
#[derive(Debug)]
pub struct KeySearch<'k> {
    given: &'k [Bytes],
    /// `None` if the topic has no table with keys.
    table: Option<TableDefinition>,
    decoder: KeyDecoder,
    /// For each identity, the indexes of the given keys, each with the form of it that has this identity.
    wanted: HashMap<Bytes, Vec<(usize, Bytes)>>,
    found: BTreeMap<(usize, Bytes), KeyMatch>,
}

impl<'k> KeySearch<'k> {
    /// The searches for the `given` keys in `topic`, which has `partition`. If there are none, the topic need not be read.
    pub fn all_of_topic<'t>(
        topic: &str,
        partition: PartitionId,
        tables: impl Iterator<Item = &'t TableDefinition>,
        given: &'k [Bytes],
        shard: &ShardClient,
    ) -> Result<Vec<Self>, SqlError> {
        let mut decoders = Vec::new();
        for table in tables.filter(|table| table.topic == topic && table.replaces_by_key()) {
            decoders.push((Some(table.clone()), KeyDecoder::new(table, shard)?));
        }
        if decoders.is_empty() {
            let without_table = KeyDecoder::all_of_topic(topic, std::iter::empty(), shard)?;
            decoders.extend(without_table.into_iter().map(|decoder| (None, decoder)));
        }

        let mut searches = Vec::new();
        for (table, decoder) in decoders {
            let mut search = Self { given, table, decoder, wanted: HashMap::new(), found: BTreeMap::new() };
            search.identify_given(partition).map_err(|error| SqlError::internal(error.to_string()))?;
            if !search.wanted.is_empty() {
                searches.push(search);
            }
        }
        Ok(searches)
    }

    /// The given keys, in the forms with which the table finds their rows.
    pub fn lookup_keys(&self) -> Vec<Bytes> {
        self.wanted.values().flatten().map(|(_, form)| form.clone()).collect()
    }

    /// Searches the keys of `records`. Returns the number of spellings that it has found so far.
    pub fn add(&mut self, records: &[Record], partition: PartitionId) -> Result<usize, ArrowError> {
        let owns_topic = self.table.as_ref().is_some_and(|table| table.own_topic.is_some());
        let identities = self.decoder.identities(records.iter(), partition)?;

        for (mut identity, record) in identities.into_iter().zip(records) {
            let Some(key) = &record.key else { continue };
            if let Some(text) = self.table.as_ref().and_then(|table| wrapped_text(table, record)) {
                identity = self.decoder.identities_of_keys(&[text], partition)?.remove(0);
            }

            for (at, form) in self.wanted.get(&identity).into_iter().flatten() {
                let given = &self.given[*at];
                // The given key itself is no other spelling. And if keys are binary and have no schema id, the given
                // key can be one of them: Avro writes 25 as "2". Its rewritten form must then not select row 2 as well.
                if given == key || (given != form && !begins_like_json(key) && split_prefix(key).is_none()) {
                    continue;
                }

                let (spelling, found) = if self.decoder.is_captured() {
                    compare_captured(form, key)
                } else if owns_topic {
                    (key, KeyMatch::AllValues)
                } else {
                    (key, self.decoder.compare(given, record, partition))
                };
                if found != KeyMatch::Different {
                    self.found.insert((*at, Bytes::copy_from_slice(spelling)), found);
                }
            }
        }
        Ok(self.found.len())
    }

    /// Combines what the `searches` of one topic have found. `OneOfFields` is a match such as `{"id":7,"version":2}`
    /// for `7`. It counts only if the same search has found an `OnlyField`, such as `{"id":7}`.
    pub fn finish(searches: Vec<Self>) -> KeySpellings {
        let mut certain = KeySpellings::new();
        let mut uncertain = KeySpellings::new();
        for Self { found, .. } in searches {
            let only_fields = found.iter().filter(|(_, kind)| **kind == KeyMatch::OnlyField);
            let whole_keys = BTreeSet::from_iter(only_fields.map(|((at, _), _)| *at));
            for ((at, spelling), kind) in found {
                let is_certain = kind != KeyMatch::OneOfFields || whole_keys.contains(&at);
                let spellings = if is_certain { &mut certain } else { &mut uncertain };
                spellings.insert((at, Some(spelling)));
            }
        }

        let mut ambiguous = KeySpellings::from_iter(uncertain.difference(&certain).map(|(at, _)| (*at, None)));
        certain.append(&mut ambiguous);
        certain
    }

    fn identify_given(&mut self, partition: PartitionId) -> Result<(), ArrowError> {
        let is_declared = matches!(self.decoder.formats, KeyFormats::Declared(_));
        for (at, key) in self.given.iter().enumerate() {
            let forms = match &self.table {
                Some(table) if table.has_captured_key() => {
                    Vec::from_iter(as_source_writes(table, key).filter(|form| form != key))
                }
                Some(table) if is_declared => Vec::from_iter(as_object(table, key).into_iter().chain([key.clone()])),
                _ => vec![key.clone()],
            };

            let identities = self.decoder.identities_of_keys(&forms, partition)?;
            for (identity, form) in identities.into_iter().zip(forms) {
                self.wanted.entry(identity).or_default().push((at, form));
            }
        }
        Ok(())
    }
}

/// Converts the value of the only key column into an object, which a table also reads if its keys have schemas.
fn as_object(table: &TableDefinition, key: &[u8]) -> Option<Bytes> {
    let [only] = table.primary_key[..] else { return None };
    let reads_json = matches!(table.key_format.as_deref(), None | Some(Format::Json | Format::Registry(_)));
    let text = std::str::from_utf8(key).ok().filter(|text| reads_json && !text.starts_with(['\0', '{', '"']))?;

    let mut object = quoted(text);
    for step in path_in_key(&table.columns[only])?.steps.iter().rev() {
        let PathStep::Field(name) = step else { return None };
        object = format!("{{{}:{object}}}", quoted(name));
    }
    // This wrapper of Kafka Connect also makes an object of a key that has no fields.
    Some(format!("{{\"payload\":{object}}}").into())
}

/// The key as a source writes it, but with the present names of the columns. `None` unless it has exactly these columns.
fn as_source_writes(table: &TableDefinition, key: &[u8]) -> Option<Bytes> {
    let text = std::str::from_utf8(key).ok()?;
    let columns = Vec::from_iter(table.primary_key.iter().map(|at| &table.columns[*at]));
    let Some(object) = json::whole(text).filter(|slot| slot.kind == Kind::Object) else {
        let [only] = columns[..] else { return None };
        let is_string = only.data_type == DataType::Utf8 || json::whole(text).is_none();
        return Some(format!("{{{}}}", captured_field(only, text, is_string)?).into());
    };

    let mut given = BTreeMap::from_iter(json::fields(text, object));
    let mut fields = Vec::new();
    for column in columns {
        let slot = given.remove(&column.name)?;
        fields.push(match slot.kind {
            Kind::Plain | Kind::Escaped => captured_field(column, &json::unescaped(slot.of(text)), true)?,
            _ => captured_field(column, slot.of(text), false)?,
        });
    }
    given.is_empty().then(|| format!("{{{}}}", fields.join(",")).into())
}

/// Returns what to select for the `key` of a captured record, which has the same identity as `form`.
fn compare_captured<'b>(form: &'b Bytes, key: &'b Bytes) -> (&'b Bytes, KeyMatch) {
    let fields =
        |key: &[u8]| -> (Vec<String>, Vec<String>) { values_of(&String::from_utf8_lossy(key)).into_iter().unzip() };
    let (given_names, given_values) = fields(form);
    let (names, values) = fields(key);
    if names == given_names {
        return (key, compare_values(form, key));
    }

    // A column was either renamed or replaced. The plan of the erasure knows which, and translates the present names.
    (form, if values == given_values { KeyMatch::AllValues } else { KeyMatch::Different })
}

/// `text` is the content of a string, or else JSON.
fn captured_field(column: &Column, text: &str, is_string: bool) -> Option<String> {
    let is_decimal =
        matches!(column.data_type, DataType::Decimal128(..) | DataType::Decimal256(..)) || column.data_type == NUMERIC;
    let json = if column.pg_type == Some("uuid") {
        quoted(&uuid_of_text(text)?.to_string())
    } else if column.data_type.is_integer() {
        value::integer(text)?.to_string()
    } else if is_string || is_decimal || column.data_type == DataType::Utf8 {
        quoted(text)
    } else {
        text.to_owned()
    };
    Some(format!("{}:{json}", quoted(&column.name)))
}

/// In a table that takes its keys verbatim, `{"id":"ann"}` is another key than `ann`. But if the value of such a record
/// has the primary key `ann`, its producer has meant that row. This returns that primary key.
fn wrapped_text(table: &TableDefinition, record: &Record) -> Option<Bytes> {
    let key = record.key.as_deref().filter(|key| begins_like_json(key) && table.has_verbatim_keys())?;
    let field = table.columns[*table.primary_key.first()?].field_name()?;
    let fields = values_of(std::str::from_utf8(record.value.as_deref()?).ok()?);
    let (_, text) = fields.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(field))?;
    (compare_values(text.as_bytes(), key) != KeyMatch::Different).then(|| Bytes::from(text))
}

fn begins_like_json(key: &[u8]) -> bool {
    matches!(key.trim_ascii_start(), [b'{' | b'"', ..])
}

fn quoted(text: &str) -> String {
    let mut json = String::new();
    write_json_string(&mut json, text);
    json
}
