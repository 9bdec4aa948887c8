//! The OIDs that link the relations of `pg_catalog`.
//!
//! PostgreSQL identifies each table, schema and type by a number, its OID, and clients join the catalogs by it. Daybook
//! stores no such numbers. A type gets the OID that it has in PostgreSQL, and other objects get a hash of their name.

use std::collections::{BTreeMap, HashMap};

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_query::PG_TYPE_KEY;

use crate::plan::catalog::RelationInfo;
use crate::plan::catalog::relations::{IndexInfo, modifier_of};

/// The first OID that PostgreSQL does not reserve.
const FIRST: u32 = 16_384;

pub(crate) const PG_CATALOG: i32 = 11;
pub(crate) const PUBLIC: i32 = 2200;
const DAYBOOK: i32 = 16_380;
const INFORMATION_SCHEMA: i32 = 13_000;

const SCHEMAS: [(&str, i32); 4] =
    [("pg_catalog", PG_CATALOG), ("public", PUBLIC), ("daybook", DAYBOOK), ("information_schema", INFORMATION_SCHEMA)];

pub(crate) fn schema_oid(name: &str) -> i32 {
    SCHEMAS.iter().find(|(known, _)| *known == name).map_or_else(|| hashed(name, "").cast_signed(), |(_, oid)| *oid)
}

/// Relation OIDs, derived from names so that they stay stable when other relations are created or dropped.
#[derive(Debug)]
pub(crate) struct Oids {
    by_name: HashMap<(String, String), i32>,
}

impl Oids {
    pub fn of(relations: &[RelationInfo]) -> Self {
        let mut taken: BTreeMap<u32, ()> = BTreeMap::new();
        let mut by_name = HashMap::new();
        let names = relations.iter().map(|relation| (relation.schema_name.clone(), relation.name.clone()));
        let indexes = relations.iter().flat_map(|relation| {
            relation.indexes.iter().map(|index| (relation.schema_name.clone(), index.name.clone()))
        });
        for (schema, name) in names.chain(indexes) {
            let mut oid = hashed(&schema, &name);
            while taken.insert(oid, ()).is_some() {
                oid = if oid == i32::MAX.unsigned_abs() { FIRST } else { oid + 1 };
            }
            by_name.entry((schema, name)).or_insert(oid.cast_signed());
        }
        Self { by_name }
    }

    pub fn get(&self, relation: &RelationInfo) -> i32 {
        self.by_name.get(&(relation.schema_name.clone(), relation.name.clone())).copied().unwrap_or(0)
    }

    /// Each index with its relation and its OID, which its constraint has too.
    pub fn indexes<'r>(&self, relations: &'r [RelationInfo]) -> Vec<(&'r RelationInfo, &'r IndexInfo, i32)> {
        let all = relations.iter().flat_map(|relation| relation.indexes.iter().map(move |index| (relation, index)));
        let with_oid = |(relation, index): (&'r RelationInfo, &'r IndexInfo)| {
            Some((relation, index, *self.by_name.get(&(relation.schema_name.clone(), index.name.clone()))?))
        };
        all.filter_map(with_oid).collect()
    }
}

/// The FNV-1a hash of the name, mapped to the unreserved OID range.
pub(crate) fn hashed(schema: &str, name: &str) -> u32 {
    let hash = schema
        .bytes()
        .chain(*b".")
        .chain(name.bytes())
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    FIRST + hash % (i32::MAX.unsigned_abs() - FIRST)
}

/// A field of type `oid`.
pub(crate) fn oid(name: &str) -> Field {
    Field::new(name, DataType::Int32, true).with_metadata([(PG_TYPE_KEY, "oid"), ("pg.oid_alias", "oid")])
}

/// A field that holds names.
pub(crate) fn name(name: &str) -> Field {
    Field::new(name, DataType::Utf8, true).with_metadata([(PG_TYPE_KEY, "name")])
}

/// A field of type `"char"`.
pub(crate) fn letter(name: &str) -> Field {
    Field::new(name, DataType::Utf8, true).with_metadata([(PG_TYPE_KEY, "char")])
}

pub(crate) fn int(value: i32) -> ScalarValue {
    ScalarValue::Int32(Some(value))
}

/// A column's type OID, size in bytes (or -1) and type modifier (length, or precision and scale).
pub(crate) fn pg_type(field: &Field) -> (i32, i16, i32) {
    let (oid, length, modifier) = match field.metadata().get(PG_TYPE_KEY).map(String::as_str) {
        Some("jsonb") => (3802, -1, -1),
        Some("json") => (114, -1, -1),
        Some("uuid") => (2950, 16, -1),
        Some("oid") => (26, 4, -1),
        Some("name") => (19, 64, -1),
        Some("bpchar") => (1042, -1, modifier_of(field).map_or(-1, |characters| characters.saturating_add(4))),
        _ if daybook_value::is_vector(field) => (super::types::VECTOR, -1, modifier_of(field).unwrap_or(-1)),
        _ => plain(field.data_type()),
    };

    // The modifier of a `varchar` includes the four bytes of its header.
    match (oid, modifier_of(field)) {
        (25, Some(characters)) => (1043, length, characters.saturating_add(4)),
        (1009, Some(characters)) => (1015, length, characters.saturating_add(4)),
        (1083 | 1114 | 1115 | 1183 | 1184 | 1185, Some(decimal_places)) => (oid, length, decimal_places.min(6)),
        _ => (oid, length, modifier),
    }
}

fn plain(data_type: &DataType) -> (i32, i16, i32) {
    match data_type {
        DataType::Boolean => (16, 1, -1),
        DataType::Int8 | DataType::UInt8 | DataType::Int16 => (21, 2, -1),
        DataType::UInt16 | DataType::Int32 => (23, 4, -1),
        DataType::UInt32 | DataType::UInt64 | DataType::Int64 => (20, 8, -1),
        DataType::Float16 | DataType::Float32 => (700, 4, -1),
        DataType::Float64 => (701, 8, -1),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            (1700, -1, ((i32::from(*precision) << 16) | i32::from(*scale)) + 4)
        }
        DataType::Date32 | DataType::Date64 => (1082, 4, -1),
        DataType::Time32(_) | DataType::Time64(_) => (1083, 8, -1),
        DataType::Timestamp(_, None) => (1114, 8, -1),
        DataType::Timestamp(_, Some(_)) => (1184, 8, -1),
        DataType::Interval(_) | DataType::Duration(_) => (1186, 16, -1),
        // This Arrow type has our own encoding of `numeric`.
        DataType::LargeBinary => (1700, -1, -1),
        DataType::Binary | DataType::BinaryView | DataType::FixedSizeBinary(_) => (17, -1, -1),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            (array_of(pg_type(item).0), -1, -1)
        }
        _ => (25, -1, -1),
    }
}

/// The OID of the array type for the OID of an element type. Any unlisted one gives `text[]`.
fn array_of(element: i32) -> i32 {
    match element {
        16 => 1000,
        17 => 1001,
        19 => 1003,
        20 => 1016,
        21 => 1005,
        23 => 1007,
        26 => 1028,
        114 => 199,
        700 => 1021,
        701 => 1022,
        1082 => 1182,
        1083 => 1183,
        1114 => 1115,
        1184 => 1185,
        1186 => 1187,
        1700 => 1231,
        2950 => 2951,
        3802 => 3807,
        _ => 1009,
    }
}
