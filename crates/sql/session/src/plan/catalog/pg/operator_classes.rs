//! `pg_catalog.pg_opclass`, which tools join when they describe an index. In PostgreSQL, an operator class says how an
//! index compares the values of a type. Every index of Daybook has the default order of its columns, so this lists only
//! the default classes of B-trees.

use datafusion::arrow::datatypes::Field;

use super::class::{BTREE, flag};
use super::oids::{PG_CATALOG, int, name, oid, pg_type};
use super::roles::OWNER;
use crate::plan::catalog::system_table::{SystemTable, boolean, texts};

/// The OID of the first class. It is in the reserved range, so `pg_dump` does not print the classes.
const FIRST: i16 = 10_000;

/// The name of each class, and the OID of its type. The first one is also the class of all types that are not listed.
const CLASSES: [(&str, i32); 17] = [
    ("text_ops", 25),
    ("array_ops", 2277),
    ("bool_ops", 16),
    ("bytea_ops", 17),
    ("date_ops", 1082),
    ("float4_ops", 700),
    ("float8_ops", 701),
    ("int2_ops", 21),
    ("int4_ops", 23),
    ("int8_ops", 20),
    ("interval_ops", 1186),
    ("jsonb_ops", 3802),
    ("numeric_ops", 1700),
    ("time_ops", 1083),
    ("timestamp_ops", 1114),
    ("timestamptz_ops", 1184),
    ("uuid_ops", 2950),
];

/// The OID of the class of an indexed column. An expression has no `column`.
pub(super) fn class_of(column: Option<&Field>) -> i16 {
    let type_oid = column.map(|column| if column.data_type().is_nested() { CLASSES[1].1 } else { pg_type(column).0 });
    CLASSES.iter().zip(FIRST..).find(|((_, own), _)| Some(*own) == type_oid).map_or(FIRST, |(_, oid)| oid)
}

pub(super) fn pg_opclass() -> SystemTable {
    let mut fields = vec![oid("oid"), oid("opcmethod"), name("opcname"), oid("opcnamespace"), oid("opcowner")];
    fields.extend([oid("opcintype"), boolean("opcdefault")]);

    SystemTable::new(fields, || {
        let rows = CLASSES.iter().zip(FIRST..).map(|((name, type_oid), oid)| {
            vec![int(oid.into()), int(BTREE), texts(*name), int(PG_CATALOG), int(OWNER), int(*type_oid), flag(true)]
        });
        Ok(rows.collect())
    })
}
