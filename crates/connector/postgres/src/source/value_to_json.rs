//! Converts PostgreSQL's values to JSON, for the records of the source, and chooses the SQL type that reads each of
//! them.
//!
//! Copied rows and streamed changes both have their values as text, and give the same JSON. [`Types`] has the types of
//! the database, including its enums and domains.
//!
//! The conversion is lossless: a value without a JSON equivalent keeps its PostgreSQL text form.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_database::{Shape, json_string, json_text};
use daybook_text::quote_identifier;
use serde::de::IgnoredAny;

use crate::source::CaptureError;
use crate::source::array_to_json;
use crate::source::catalog::CatalogColumn;
use crate::source::connection::Connection;
use crate::source::numeric_and_array_types::{Extent, numeric};

/// PostgreSQL's limit for arrays.
pub(crate) const DIMENSIONS_MAX: usize = 6;
/// The first oid of an object that is not built into PostgreSQL.
const FIRST_USER_OID: u32 = 16_384;
/// This version of PostgreSQL has begun to stem some words differently, and a search must follow it.
const NEWER_STEMS_SINCE: i32 = 18;
/// The types that `COMPARED AS` accepts by their names.
const COMPARED_BY_NAME: &str =
    "cidr citext daterange hstore inet int4range int8range macaddr money numrange tsrange tstzrange vector";

/// The database's types by their oid.
#[derive(Debug, Default)]
pub(crate) struct Types {
    known: HashMap<u32, Type>,
    /// The labels that rows have had although `known` lacks them, each with the oid of its enum.
    new_labels: BTreeSet<(u32, Vec<u8>)>,
    /// Whether `known` was read after the last report. It can then have labels that the captured tables do not have yet.
    has_unreported_labels: bool,
    has_newer_stems: bool,
}

#[derive(Debug)]
struct Type {
    schema: String,
    name: String,
    kind: Kind,
    delimiter: u8,
    length: Option<i16>,
}

#[derive(Debug)]
enum Kind {
    Base,
    /// A domain over the type with this oid and modifier.
    Domain(u32, i32),
    Array(u32),
    /// The labels in their order, each with its oid and its `enumsortorder`.
    Enum(Vec<(String, u32, f32)>),
}

impl Types {
    /// Reloads the types if one of them is unknown; types can be created at any time.
    pub fn learn(
        &mut self,
        connection: &mut Connection,
        mut oids: impl Iterator<Item = u32>,
    ) -> Result<(), CaptureError> {
        if oids.all(|oid| self.known.contains_key(&oid)) {
            return Ok(());
        }
        let rows = connection.rows(
            "SELECT oid, typname, typdelim, typbasetype, CASE WHEN typinput::text = 'array_in' THEN typelem ELSE 0 END,
                    typtypmod,
                    (SELECT json_agg(json_build_array(enumlabel, e.oid::int8, enumsortorder::float8) ORDER BY enumsortorder)
                     FROM pg_catalog.pg_enum e WHERE enumtypid = t.oid),
                    typlen, (SELECT nspname FROM pg_catalog.pg_namespace n WHERE n.oid = typnamespace)
             FROM pg_catalog.pg_type t",
        )?;
        for row in rows {
            let text = |at: usize| row.get(at).cloned().flatten().unwrap_or_default();
            let number = |at: usize| text(at).parse::<u32>().unwrap_or_default();
            let kind = match (number(3), number(4)) {
                (0, 0) => serde_json::from_str(&text(6)).map_or(Kind::Base, Kind::Enum),
                (0, element) => Kind::Array(element),
                (base, _) => Kind::Domain(base, text(5).parse().unwrap_or(-1)),
            };
            let delimiter = text(2).bytes().next().unwrap_or(b',');
            let length = text(7).parse().ok();
            self.known.insert(number(0), Type { schema: text(8), name: text(1), kind, delimiter, length });
        }
        self.has_unreported_labels = true;
        self.has_newer_stems = connection.version() >= NEWER_STEMS_SINCE;
        Ok(())
    }

    /// A type that no longer exists is treated as text.
    pub fn shape(&self, oid: u32) -> Shape {
        match oid {
            16 => Shape::Boolean,
            17 => Shape::Bytes,
            21 => Shape::Integer(16),
            23 => Shape::Integer(32),
            // An oid has 32 bits without a sign.
            20 | 26 => Shape::Integer(64),
            700 => Shape::Float(32),
            701 => Shape::Float(64),
            1114 => Shape::Timestamp,
            1184 => Shape::TimestampTz,
            _ => match self.known.get(&oid).map(|found| &found.kind) {
                Some(Kind::Domain(base, _)) => self.shape(*base),
                Some(Kind::Array(element)) => Shape::Array {
                    element: Box::new(self.shape(*element)),
                    delimiter: self.known.get(element).map_or(b',', |element| element.delimiter),
                },
                _ => Shape::Text,
            },
        }
    }

    /// The Daybook SQL type that reads the output of `shape`.
    pub fn sql(&self, oid: u32, modifier: i32, extent: Extent) -> String {
        match (oid, self.known.get(&oid).map(|found| &found.kind)) {
            (16, _) => "BOOLEAN".to_owned(),
            (17, _) => "BYTEA".to_owned(),
            (21, _) => "SMALLINT".to_owned(),
            (23, _) => "INT".to_owned(),
            (20 | 26, _) => "BIGINT".to_owned(),
            (700, _) => "REAL".to_owned(),
            (701, _) => "DOUBLE PRECISION".to_owned(),
            (114, _) => "JSON".to_owned(),
            (1082, _) => "DATE".to_owned(),
            (1083, _) => "TIME".to_owned(),
            (1114, _) => "TIMESTAMP".to_owned(),
            (1184, _) => "TIMESTAMPTZ".to_owned(),
            (1186, _) => "INTERVAL".to_owned(),
            (1700, _) => numeric(modifier),
            (2950, _) => "UUID".to_owned(),
            (3802, _) => "JSONB".to_owned(),
            (_, Some(Kind::Domain(base, modifier))) => self.sql(*base, *modifier, extent),
            (_, Some(Kind::Array(element))) => {
                // The element can be a domain over another array.
                let mut inner = extent;
                inner.dimensions = 1;
                self.sql(*element, modifier, inner) + &"[]".repeat(extent.dimensions.clamp(1, DIMENSIONS_MAX))
            }
            _ => "TEXT".to_owned(),
        }
    }

    /// What follows `COMPARED AS` for a column that is stored as text. `None` if it compares as text. `source` is the first
    /// name of the source.
    ///
    /// A query then compares the text as PostgreSQL compares the original type, such as an enum by the order of its
    /// labels.
    pub fn comparison(&self, source: &str, column: &CatalogColumn) -> Option<String> {
        let quoted = |text: &String| format!("'{}'", text.replace('\'', "''"));
        let found = self.innermost(column)?;

        Some(match (&found.kind, found.name.as_str()) {
            _ if column.is_nondeterministic => "OPAQUE 'nondeterministically collated'".to_owned(),
            (Kind::Enum(labels), _) => {
                let name = [source, found.schema.as_str(), found.name.as_str()].map(quote_identifier).join(".");
                format!("ENUM {name} ({})", Vec::from_iter(labels.iter().map(|(label, ..)| quoted(label))).join(", "))
            }
            (_, "text" | "varchar" | "name" | "char") => return None,
            (_, "bpchar") => "CHAR".to_owned(),
            (_, "tsvector") if self.has_newer_stems => "UNORDERED 'tsvector_18'".to_owned(),
            (_, name) if COMPARED_BY_NAME.split(' ').any(|known| known == name) => name.to_uppercase(),
            _ => format!("UNORDERED {}", quoted(&found.name)),
        })
    }

    /// Whether the column, or each of its elements, is a `varchar` or a domain over it.
    pub fn is_varchar(&self, column: &CatalogColumn) -> bool {
        self.innermost(column).is_some_and(|found| found.name == "varchar")
    }

    /// The oid of each label. Empty unless the column has an enum.
    pub fn label_ids(&self, column: &CatalogColumn) -> BTreeMap<String, u32> {
        self.labels(column).iter().map(|(label, id, _)| (label.clone(), *id)).collect()
    }

    /// For each label of an enum, a number that sorts like `enumsortorder`.
    pub fn label_ranks(&self, column: &CatalogColumn) -> BTreeMap<String, u32> {
        // This maps a float to an integer with the same order.
        let rank = |order: f32| if order < 0.0 { !order.to_bits() } else { order.to_bits() | (1 << 31) };
        self.labels(column).iter().map(|(label, _, order)| (label.clone(), rank(*order))).collect()
    }

    /// Whether the SQL tables must be updated, because `value` can be a label that their enum lacks. That is so for
    /// each unknown label once, and for the first label after the types were read again.
    pub fn notice_label(&mut self, oid: u32, value: &[u8]) -> bool {
        if oid < FIRST_USER_OID {
            return false;
        }
        let Some(Type { kind: Kind::Enum(labels), .. }) = self.known.get(&oid) else { return false };
        let is_unknown = labels.iter().all(|(label, ..)| label.as_bytes() != value);
        let is_new = is_unknown && self.new_labels.insert((oid, value.to_vec()));
        std::mem::take(&mut self.has_unreported_labels) || is_new
    }

    fn labels(&self, column: &CatalogColumn) -> &[(String, u32, f32)] {
        match self.innermost(column).map(|found| &found.kind) {
            Some(Kind::Enum(labels)) => labels,
            _ => &[],
        }
    }

    /// The type of a column without the domains and arrays around it.
    fn innermost(&self, column: &CatalogColumn) -> Option<&Type> {
        let mut found = self.known.get(&column.type_oid)?;
        while let Kind::Domain(inner, _) | Kind::Array(inner) = &found.kind {
            found = self.known.get(inner)?;
        }
        Some(found)
    }

    pub fn length(&self, oid: u32) -> Option<i16> {
        self.known.get(&oid)?.length
    }

    pub fn name(&self, oid: u32) -> &str {
        self.known.get(&oid).map_or("unknown", |found| found.name.as_str())
    }
}

/// Writes a value, given as PostgreSQL writes it, as JSON.
pub(crate) fn write_value(shape: &Shape, text: &[u8], out: &mut Vec<u8>) {
    match shape {
        Shape::Boolean => out.extend_from_slice(if text == b"t" { b"true" } else { b"false" }),
        Shape::Integer(_) | Shape::Float(_) if is_number(text) => out.extend_from_slice(text),
        Shape::Text => json_text(text, out),
        Shape::Integer(_) | Shape::Float(_) => json_string(text, out),
        Shape::Timestamp | Shape::TimestampTz => timestamp(text, out),
        Shape::Bytes => bytes(text, out),
        Shape::Array { element, delimiter } => {
            let start = out.len();
            if !array_to_json::write(element, *delimiter, text, out) {
                // JSON arrays cannot represent explicit bounds.
                out.truncate(start);
                json_string(text, out);
            }
        }
    }
}

/// Whether `text` has the syntax of a JSON number.
fn is_number(text: &[u8]) -> bool {
    text.last().is_some_and(u8::is_ascii_digit) && serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// `2026-01-31 12:00:00.5+00` becomes `2026-01-31T12:00:00.5Z`.
fn timestamp(text: &[u8], out: &mut Vec<u8>) {
    let space = text.iter().position(|byte| *byte == b' ');
    let is_plain = text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b' ' | b':' | b'.' | b'+'));
    let Some(space) = space.filter(|_| is_plain) else { return json_string(text, out) };
    out.push(b'"');
    out.extend_from_slice(&text[..space]);
    out.push(b'T');
    match text[space + 1..].strip_suffix(b"+00") {
        Some(time) => {
            out.extend_from_slice(time);
            out.push(b'Z');
        }
        None => out.extend_from_slice(&text[space + 1..]),
    }
    out.push(b'"');
}

fn bytes(text: &[u8], out: &mut Vec<u8>) {
    match decoded_hex(text) {
        Some(decoded) => {
            out.push(b'"');
            out.extend_from_slice(STANDARD.encode(decoded).as_bytes());
            out.push(b'"');
        }
        None => json_string(text, out),
    }
}

/// The bytes of a bytea as PostgreSQL writes them.
pub(crate) fn decoded_hex(text: &[u8]) -> Option<Vec<u8>> {
    let digits = text.strip_prefix(b"\\x")?;
    let digit = |byte: u8| char::from(byte).to_digit(16);
    digits.chunks(2).map(|pair| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8)).collect()
}
