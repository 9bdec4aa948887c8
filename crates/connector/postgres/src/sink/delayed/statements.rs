//! Builds the SQL for the rows that a PostgreSQL sink has *delayed*, because a constraint accepts them only together
//! with later rows.
//!
//! They wait in one temporary table. Each has the number of its table (`input`), an `ordinal` in the order of arrival,
//! its values as texts, and its number of `copies`, which is 0 for a delete. These statements fill that table, reduce
//! it to the last change of each key, and write a range of ordinals to the real tables.
//!
//! Two *spellings* of a key are texts that PostgreSQL takes as equal, such as 1.0 and 1.00.
//!
//! For example, two rows that exchange their values of a unique column can only be written together (`exchanges`).
//! `Combined` joins changes of several tables into one statement, at whose end PostgreSQL checks the foreign keys. A
//! foreign key `is_incoming` if it refers to this table. A *multiset* is a table without a key.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::sink::catalog::{Action, UniqueIndex};
use crate::sink::names::list;
use crate::sink::statements::{Combined, cast, id, matches, parameters, same_text};
use crate::sink::table::{Column, Method, PreparedTable};

pub(super) const DELAYED: &str = "pg_temp.daybook_delayed";
/// It outlives the transaction, because a new table for each one would fill PostgreSQL's catalog with dead rows.
pub(super) const CREATE: &str = "CREATE TEMPORARY TABLE IF NOT EXISTS daybook_delayed
    (input int, ordinal bigint, copies bigint, cells text[], PRIMARY KEY (input, ordinal)) ON COMMIT DELETE ROWS";

pub(super) fn add(table: &PreparedTable, first_ordinal: i64) -> String {
    let cells = list(table.columns.iter().map(text));
    let rows = parameters(table);
    format!(
        "INSERT INTO {DELAYED} SELECT {}, ordinal + {first_ordinal}, copies, ARRAY[{cells}] FROM {rows}",
        table.number
    )
}

pub(super) fn analyze() -> String {
    format!("ANALYZE {DELAYED} (input, ordinal, copies)")
}

/// Keeps the last change of each key. If several spellings of a key remain and one of them has a row, it keeps only that.
pub(super) fn keep_last_changes(table: &PreparedTable) -> String {
    let all = rows(table, &(0..i64::MAX), "true");
    let discard = |value: fn(&Column) -> String, order: &str, condition: &str| {
        let key = list(table.key().map(value).chain(["u.input".into()]));
        format!(
            "DELETE FROM {DELAYED} WHERE ctid = ANY (ARRAY(SELECT address FROM (
                SELECT address, row_number() OVER key AS rank, first_value(copies) OVER key AS kept_copies
                FROM {all} WINDOW key AS (PARTITION BY {key} ORDER BY {order})) ranked WHERE rank > 1 AND {condition}))"
        )
    };

    let earlier = discard(text, "ordinal DESC", "true");
    if table.spec.is_multiset || table.key().all(|column| column.has_one_spelling() && !column.is_converted()) {
        return earlier;
    }
    format!("{earlier}; {}", discard(collated, "copies DESC, ordinal DESC", "kept_copies > 0"))
}

/// Writes these rows and removes them from the temporary table.
///
/// PostgreSQL checks a unique index after each row. With `exchanges`, the rows therefore give up their old values first.
pub(super) fn write(tables: &[&PreparedTable], ordinals: &Range<i64>, exchanges: bool) -> String {
    let mut statements = Vec::new();
    let mut combined = Combined::default();
    for table in tables {
        let written = rows(table, ordinals, "copies > 0");
        combined.delete(table, &rows(table, ordinals, "copies = 0"));

        // Exchanging values normally deletes the old rows and inserts them again. But unlike NO ACTION, RESTRICT
        // refuses a delete even if the same statement inserts the key again. Such rows get unused values first instead.
        let is_restricted =
            table.definition.foreign_keys.iter().any(|key| key.is_incoming && key.on_delete == Action::Restrict);
        let can_conflict = table.method != Method::DeleteAndInsert && table.other_unique_indexes().next().is_some();
        if !exchanges || !can_conflict {
            combined.write(table, &written);
        } else if is_restricted {
            let updates = table.other_unique_indexes().flat_map(|index| set_unused_values(table, index, &written));
            statements.extend(BTreeSet::from_iter(updates));
            combined.write(table, &written);
        } else {
            combined.replace(table, &written);
        }
    }

    statements.push(combined.finish());
    statements.extend(tables.iter().map(|table| forget(table, ordinals)));
    statements.join(";")
}

/// Returns the smallest range with the same rows, or NULL.
pub(super) fn bounds(table: &PreparedTable, ordinals: &Range<i64>) -> String {
    format!("SELECT min(ordinal), max(ordinal) + 1 FROM {}", selection(table, ordinals))
}

/// Returns `copies` and the beginning of `id`.
pub(super) fn describe(table: &PreparedTable, ordinals: &Range<i64>) -> String {
    let rows = rows(table, ordinals, "true");
    format!("SELECT copies, left(id, 200) AS id FROM (SELECT copies, {} FROM {rows}) described", id(table, text))
}

pub(super) fn forget(table: &PreparedTable, ordinals: &Range<i64>) -> String {
    format!("DELETE FROM {}", selection(table, ordinals))
}

/// Gives the rows whose values in `index` change a value that no row has or gets. No other transaction sees it.
fn set_unused_values(table: &PreparedTable, index: &UniqueIndex, rows: &str) -> Vec<String> {
    let indexed = Vec::from_iter(table.written_columns().filter(|column| index.columns.contains(&column.stored.name)));
    let assignment = indexed.iter().find_map(|column| {
        unused_value(table, index, column, rows).map(|value| format!("{} = {value}", column.quoted))
    });
    let Some(assignment) = assignment else { return Vec::new() };

    let update = format!("UPDATE {} t SET {assignment} FROM {rows} WHERE NOT {}", table.name, same_text(&indexed));
    matches(table, rows).iter().map(|found| format!("{update} AND {found}")).collect()
}

fn unused_value(table: &PreparedTable, index: &UniqueIndex, column: &Column, rows: &str) -> Option<String> {
    let name = &column.stored.name;
    let foreign_keys = &table.definition.foreign_keys;
    if table.spec.key.contains(&column.at) || column.stored.refuses_updates {
        return None;
    }
    if !column.stored.is_required && !index.has_equal_nulls {
        return Some("NULL".into());
    }
    if foreign_keys.iter().any(|key| key.is_outgoing && key.child_columns.contains(name)) {
        return None;
    }

    let highest = format!(
        "greatest((SELECT max({}) FROM {}), (SELECT max({}) FROM {rows}))",
        column.quoted,
        table.name,
        cast(column)
    );
    let step = format!("(u.ordinal + 1 - (SELECT min(ordinal) FROM {rows}))");
    let column_type = &column.stored.column_type;
    let value = match column.type_name() {
        _ if column_type.is_number() => format!("{highest} + {step}"),
        // The old text stays at the end, so that a check of its form is likely to hold.
        _ if column_type.is_string() => format!("concat(left(gen_random_uuid()::text, 8), t.{})", column.quoted),
        "uuid" => "gen_random_uuid()".into(),
        time if time == "date" || time.starts_with("timestamp") => format!("{highest} + {step} * interval '1 day'"),
        _ => return None,
    };
    Some(format!("CAST({value} AS {})", column.type_name()))
}

/// The rows `u`. `OFFSET 0` keeps the planner from casting the cells of other rows.
fn rows(table: &PreparedTable, ordinals: &Range<i64>, condition: &str) -> String {
    let cells = list(table.columns.iter().map(|column| format!("cells[{}] AS c{}", column.at + 1, column.at)));
    format!(
        "(SELECT {cells}, ctid AS address, input, ordinal, copies FROM {} AND {condition} OFFSET 0) u",
        selection(table, ordinals)
    )
}

fn selection(table: &PreparedTable, ordinals: &Range<i64>) -> String {
    format!("{DELAYED} WHERE input = {} AND ordinal >= {} AND ordinal < {}", table.number, ordinals.start, ordinals.end)
}

fn collated(column: &Column) -> String {
    match &column.stored.loose_collation {
        Some(collation) => format!("{} COLLATE {collation}", cast(column)),
        None => cast(column),
    }
}

fn text(column: &Column) -> String {
    format!("u.c{}", column.at)
}
