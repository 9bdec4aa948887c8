//! Implements `daybook table describe --spark`, which prints an expression for a streaming DataFrame of Apache Spark.
//!
//! With it, Spark reads the topic of a Daybook table through its Kafka connector, and parses the JSON into the table's
//! columns. The expression is the same in Python and in Scala.
//!
//! A column's `origin` is the part of the record from which it is read, and its `unit` is set if a time is stored as a
//! number. The table's `envelope` says whether a record adds a row, replaces the row of its key (`Upsert`), or is a
//! change event of Debezium. A format *is whole* if one column takes the entire value as text or bytes.

use arrow::datatypes::DataType;
use daybook_table::{Column, ColumnOrigin, Envelope, Format, TableDefinition, TimeUnit};
use serde_json::json;

use super::{Description, KEY_COLUMN, backquoted, general_notes, omitted, stored_type, top_level_field, type_name};

pub(super) fn describe(table: &TableDefinition, bootstrap: &str) -> Description {
    let mut notes = general_notes(table);
    let mut fields = Vec::new();
    let mut columns = Vec::new();
    let mut watermark = None;
    for (index, column) in table.columns.iter().enumerate() {
        let Some(value) = value_of(table, column, &mut fields) else {
            notes.push(omitted(column));
            continue;
        };
        if column.data_type == daybook_value::NUMERIC || matches!(column.data_type, DataType::Decimal256(..)) {
            notes.push(format!("Spark can round column {} to 17 digits; give its field a DECIMAL type", column.name));
        }

        let declared = table.watermark.filter(|declared| declared.column == index);
        // Spark accepts a watermark only on a timestamp with a time zone.
        let lacks_zone = declared.is_some() && !matches!(column.data_type, DataType::Timestamp(_, Some(_)));
        let value = if lacks_zone { format!("CAST({value} AS TIMESTAMP)") } else { value };
        columns.push(format!("{value} AS {}", backquoted(&column.name)));
        watermark = watermark.or(declared.map(|declared| (&column.name, declared.delay_us)));
    }

    let mut calls = vec![
        call("format", &["kafka"]),
        call("option", &["kafka.bootstrap.servers", bootstrap]),
        call("option", &["kafka.isolation.level", "read_committed"]),
        call("option", &["subscribe", &table.topic]),
        call("option", &["startingOffsets", "earliest"]),
        call("load", &[]),
    ];
    let row = format!("STRUCT<{}>", fields.join(", "));
    if table.envelope == Envelope::Debezium {
        let change = from_json("value", &format!("STRUCT<op: STRING, before: {row}, after: {row}>"));
        calls.push(call("where", &["value IS NOT NULL"]));
        calls.push(call("selectExpr", &["*", &format!("{change} AS change")]));
        calls.push(call("selectExpr", &["*", "coalesce(change.after, change.before) AS fields"]));
        columns.push("change.op AS record_op".to_owned());
        notes.push(
            "each row is a change; record_op is c, r or u for a new version, d for a deletion, t for a truncation"
                .to_owned(),
        );
    } else if !fields.is_empty() {
        calls.push(call("selectExpr", &["*", &format!("{} AS fields", from_json("value", &row))]));
    }
    if table.envelope == Envelope::Upsert {
        columns.extend([format!("key AS {KEY_COLUMN}"), "value IS NULL AS record_deletes".to_owned()]);
        notes.push(format!(
            "each row replaces the earlier one with its {KEY_COLUMN}, or deletes it if record_deletes is true"
        ));
    }

    calls.push(call("selectExpr", &Vec::from_iter(columns.iter().map(String::as_str))));
    if let Some((column, delay_us)) = watermark {
        calls.push(call("withWatermark", &[&backquoted(column), &format!("{} milliseconds", delay_us / 1000)]));
    }
    Description { definition: format!("(spark.readStream\n    {})", calls.join("\n    ")), notes }
}

/// The expression for a column, or `None` if there is none. Adds what it needs of the record value to `fields`.
fn value_of(table: &TableDefinition, column: &Column, fields: &mut Vec<String>) -> Option<String> {
    let stored_type = type_name(&stored_type(column), "TIMESTAMP_NTZ", "TIMESTAMP");
    let whole = |part: &str| match column.data_type {
        DataType::Binary => part.to_owned(),
        DataType::Utf8 => format!("CAST({part} AS STRING)"),
        _ => format!("CAST(CAST({part} AS STRING) AS {stored_type})"),
    };

    let stored = match &column.origin {
        ColumnOrigin::Timestamp => return Some("timestamp".to_owned()),
        ColumnOrigin::Partition => "partition".to_owned(),
        ColumnOrigin::Offset => "offset".to_owned(),
        ColumnOrigin::Value(_) if table.format.is_whole() => whole("value"),
        ColumnOrigin::Value(path) => {
            let field = backquoted(top_level_field(path)?);
            fields.push(format!("{field}: {stored_type}"));
            format!("fields.{field}")
        }
        ColumnOrigin::Key(None) if table.key_format.is_none() => whole("key"),
        ColumnOrigin::Key(Some(path)) if table.key_format.as_deref().is_none_or(|format| *format == Format::Json) => {
            let field = backquoted(top_level_field(path)?);
            format!("{}.{field}", from_json("key", &format!("STRUCT<{field}: {stored_type}>")))
        }
        _ => return None,
    };

    Some(match column.unit.filter(|_| matches!(column.data_type, DataType::Timestamp(..))) {
        Some(TimeUnit::Seconds) => format!("timestamp_seconds({stored})"),
        Some(TimeUnit::Milliseconds) => format!("timestamp_millis({stored})"),
        Some(TimeUnit::Microseconds) => format!("timestamp_micros({stored})"),
        Some(TimeUnit::Nanoseconds) => format!("timestamp_micros({stored} DIV 1000)"),
        None => stored,
    })
}

/// By default, Spark would turn a value that it cannot read into NULL, and read a time without a zone as local.
fn from_json(part: &str, schema: &str) -> String {
    let schema = schema.replace('\\', "\\\\").replace('\'', "\\'");
    format!("from_json(CAST({part} AS STRING), '{schema}', map('mode', 'FAILFAST', 'timeZone', 'UTC'))")
}

/// A JSON string is also a valid literal in Python and in Scala.
fn call(method: &str, arguments: &[&str]) -> String {
    let literals = Vec::from_iter(arguments.iter().map(|argument| json!(argument).to_string()));
    let separator = if literals.len() > 2 { ",\n        " } else { ", " };
    format!(".{method}({})", literals.join(separator))
}
