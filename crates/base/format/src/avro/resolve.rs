//! Lets a table read a record that was written with another version of its Avro schema. It adapts the schema of the
//! writer to that of the reader, so that a renamed field is found and a missing one gets its default ("Schema
//! Resolution" in Avro's specification).
//!
//! Only names and defaults are resolved, because columns convert the types. The aliases of both schemas count, since
//! the reader's schema is usually the older one.

use std::collections::{HashMap, HashSet};

use super::read;
use super::schema::{Field, Record, Schema, Type};
use super::write::AvroWriter;
use crate::extract::{Extractor, Target};

pub(super) fn resolve(writer: &mut Schema, reader: &Schema) {
    let mut records = HashMap::new();
    for known in &reader.types {
        if let Type::Record(record) = known {
            for name in names_of(record) {
                records.entry(name).or_insert(record);
            }
            records.insert(record.name.as_str(), record);
        }
    }

    for written in &mut writer.types {
        let Type::Record(record) = written else { continue };
        let wanted = names_of(record).find_map(|name| records.get(name).copied());
        if let Some(wanted) = wanted {
            resolve_record(record, wanted, reader);
        }
    }
}

fn resolve_record(written: &mut Record, wanted: &Record, reader: &Schema) {
    let names = |record: &Record| record.fields.iter().map(|field| field.name.clone()).collect::<HashSet<_>>();
    let written_names = names(written);
    let wanted_names = names(wanted);

    for missing in wanted.fields.iter().filter(|field| !written_names.contains(&field.name)) {
        let is_renamed = |field: &&mut Field| {
            (missing.aliases.contains(&field.name) || field.aliases.contains(&missing.name))
                && !wanted_names.contains(&field.name)
        };
        match written.fields.iter_mut().find(is_renamed) {
            Some(field) => field.name.clone_from(&missing.name),
            None => written.defaults.extend(default_json(missing, reader).map(|json| (missing.name.clone(), json))),
        }
    }
}

/// A valid default, in the notation of decoded values.
fn default_json(field: &Field, schema: &Schema) -> Option<String> {
    let default = field.default.as_ref()?;
    let mut bytes = Vec::new();
    AvroWriter::new(schema, default.len(), &mut bytes).default_value(field.id, default).ok()?;

    let mut out = Extractor::new(&mut [], bytes.len());
    read::value(schema, field.id, &bytes, Target::Json, &mut out).ok()?;
    Some(out.text)
}

/// Its name and then its aliases, each with and without the namespace.
fn names_of(record: &Record) -> impl Iterator<Item = &str> {
    [&record.name].into_iter().chain(&record.aliases).flat_map(|name| [name.as_str(), short_name(name)])
}

fn short_name(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, name)| name)
}
