//! `pg_catalog.pg_type`: the types that a column can have in Daybook, and their array types. Drivers read it to decode
//! results, so each type has the same OID as in PostgreSQL. The same list serves `format_type` and casts to `regtype`.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;

use super::oids::{PG_CATALOG, PUBLIC, int, letter, name, oid};
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, integer, list, text, texts};

/// OID, name, size in bytes, category, array OID and SQL standard name.
type Type = (i32, &'static str, i16, &'static str, i32, &'static str);

pub(super) const VECTOR: i32 = daybook_value::VECTOR_OID.cast_signed();

const TYPES: [Type; 36] = [
    (16, "bool", 1, "B", 1000, "boolean"),
    (17, "bytea", -1, "U", 1001, "bytea"),
    (18, "char", 1, "Z", 1002, "\"char\""),
    (19, "name", 64, "S", 1003, "name"),
    (20, "int8", 8, "N", 1016, "bigint"),
    (21, "int2", 2, "N", 1005, "smallint"),
    (22, "int2vector", -1, "A", 1006, "int2vector"),
    (23, "int4", 4, "N", 1007, "integer"),
    (24, "regproc", 4, "N", 1008, "regproc"),
    (25, "text", -1, "S", 1009, "text"),
    (26, "oid", 4, "N", 1028, "oid"),
    (28, "xid", 4, "U", 1011, "xid"),
    (30, "oidvector", -1, "A", 1013, "oidvector"),
    (114, "json", -1, "U", 199, "json"),
    (194, "pg_node_tree", -1, "Z", 0, "pg_node_tree"),
    (700, "float4", 4, "N", 1021, "real"),
    (701, "float8", 8, "N", 1022, "double precision"),
    (705, "unknown", -2, "X", 0, "unknown"),
    (1042, "bpchar", -1, "S", 1014, "character"),
    (1043, "varchar", -1, "S", 1015, "character varying"),
    (1082, "date", 4, "D", 1182, "date"),
    (1083, "time", 8, "D", 1183, "time without time zone"),
    (1114, "timestamp", 8, "D", 1115, "timestamp without time zone"),
    (1184, "timestamptz", 8, "D", 1185, "timestamp with time zone"),
    (1186, "interval", 16, "T", 1187, "interval"),
    (1266, "timetz", 12, "D", 1270, "time with time zone"),
    // No column has this type, but the clients of pgvector look for it.
    (1560, "bit", -1, "V", 1561, "bit"),
    (1700, "numeric", -1, "N", 1231, "numeric"),
    (2205, "regclass", 4, "N", 2210, "regclass"),
    (2206, "regtype", 4, "N", 2211, "regtype"),
    (2249, "record", -1, "P", 2287, "record"),
    (2278, "void", 4, "P", 0, "void"),
    (2950, "uuid", 16, "U", 2951, "uuid"),
    (3802, "jsonb", -1, "U", 3807, "jsonb"),
    (VECTOR, "vector", -1, "U", VECTOR + 1, "vector"),
    (2276, "any", 4, "P", 0, "\"any\""),
];

/// The result of `format_type`, including a length, or precision and scale.
pub(crate) fn type_name(oid: i32, modifier: i32) -> String {
    if oid == 0 {
        return "-".to_owned();
    }
    if let Some((_, _, _, _, _, name)) = TYPES.iter().find(|known| known.0 == oid) {
        return match (oid, modifier) {
            (1700, 4..) => {
                let modifier = modifier - 4;
                format!("numeric({},{})", modifier >> 16, modifier & 0xffff)
            }
            (1042 | 1043, 4..) => format!("{name}({})", modifier - 4),
            (VECTOR, 1..) => format!("{name}({modifier})"),
            (1083 | 1114 | 1184, 0..) => name.replacen(' ', &format!("({modifier}) "), 1),
            _ => (*name).to_owned(),
        };
    }
    match TYPES.iter().find(|known| known.4 == oid) {
        Some((element, ..)) => format!("{}[]", type_name(*element, modifier)),
        None => "???".to_owned(),
    }
}

/// Looks up a type's OID by any of its names.
pub(crate) fn type_oid(name: &str) -> Option<i32> {
    let name = name.trim_ascii().trim_start_matches("pg_catalog.").to_lowercase();
    let known = |name: &str| TYPES.iter().find(|known| known.1 == name || known.5 == name);
    match name.strip_suffix("[]").or_else(|| name.strip_prefix('_')) {
        Some(element) => known(element).map(|known| known.4),
        None => known(match name.as_str() {
            "int" => "int4",
            "decimal" => "numeric",
            "public.vector" => "vector",
            other => other,
        })
        .map(|known| known.0),
    }
}

pub(super) fn pg_type_table() -> SystemTable {
    let fields = vec![
        oid("oid"),
        name("typname"),
        oid("typnamespace"),
        oid("typowner"),
        Field::new("typlen", DataType::Int16, true),
        boolean("typbyval"),
        letter("typtype"),
        text("typcategory"),
        boolean("typispreferred"),
        boolean("typisdefined"),
        letter("typdelim"),
        oid("typrelid"),
        oid("typsubscript"),
        oid("typelem"),
        oid("typarray"),
        text("typinput"),
        text("typoutput"),
        text("typreceive"),
        text("typsend"),
        text("typmodin"),
        text("typmodout"),
        text("typanalyze"),
        text("typalign"),
        text("typstorage"),
        boolean("typnotnull"),
        oid("typbasetype"),
        integer("typtypmod"),
        integer("typndims"),
        oid("typcollation"),
        text("typdefaultbin"),
        text("typdefault"),
        list("typacl"),
    ];
    SystemTable::new(fields, || {
        let element = |name: &str| if name == "int2vector" { type_oid("int2").unwrap_or(0) } else { 0 };
        let plain = TYPES.iter().map(|known| row(known.0, known.1, known.2, known.3, element(known.1), known.4));
        let arrays = TYPES
            .iter()
            .filter(|known| known.4 != 0)
            .map(|known| row(known.4, &format!("_{}", known.1), -1, "A", known.0, 0));
        Ok(plain.chain(arrays).collect())
    })
}

fn row(oid: i32, name: &str, length: i16, category: &str, element: i32, array: i32) -> Row {
    let flag = |value| ScalarValue::Boolean(Some(value));
    let none = || ScalarValue::Utf8(None);
    let is_array = name.starts_with('_');
    // ADBC identifies a type by the name of its receive function.
    let has_separator = matches!(category, "D" | "T" | "P")
        || matches!(name, "json" | "jsonb" | "numeric" | "uuid" | "pg_node_tree" | "bit" | "vector");
    let separator = if has_separator { "_" } else { "" };
    let function =
        |kind: &str| texts(if is_array { format!("array_{kind}") } else { format!("{name}{separator}{kind}") });
    vec![
        int(oid),
        texts(name),
        int(if [oid, element].contains(&VECTOR) { PUBLIC } else { PG_CATALOG }),
        int(10),
        ScalarValue::Int16(Some(length)),
        flag(length > 0 && length <= 8),
        texts(if category == "P" { "p" } else { "b" }),
        texts(category),
        flag(matches!(name, "bool" | "text" | "float8" | "oid" | "timestamptz" | "interval")),
        flag(true),
        texts(","),
        int(0),
        int(0),
        int(element),
        int(array),
        function("in"),
        function("out"),
        function("recv"),
        function("send"),
        texts("-"),
        texts("-"),
        texts("-"),
        texts("i"),
        texts(if length < 0 { "x" } else { "p" }),
        flag(false),
        int(0),
        int(-1),
        int(0),
        int(if matches!(name, "text" | "varchar" | "bpchar" | "name") { 100 } else { 0 }),
        none(),
        none(),
        none(),
    ]
}
