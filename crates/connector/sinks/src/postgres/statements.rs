//! The statements that write and read the table. Their parameters are arrays of texts, which `unnest` turns into the rows `u`.

use daybook_sink_target::{SinkMode, TargetSpec};

use super::table::{Column, Table};

/// Equal values of these types are identical, unlike 1.0 and 1.00. An update of such a key column would only take a stronger lock.
const CANONICAL_TYPES: [&str; 5] = ["smallint", "integer", "bigint", "text", "uuid"];

pub(super) struct Statements {
    pub insert: String,
    /// Takes the key columns.
    pub delete: String,
    /// Like `delete`, but slower, for keys that contain NULL.
    pub delete_with_null: String,
    /// Returns the rows that the table's types would round or truncate. `None` if it has the types of the view.
    pub changed_rows: Option<String>,
    pub changed_keys: Option<String>,
    /// Returns the `id` and `digest` of each row of the table.
    pub scan: String,
    /// Returns the same for the given rows.
    pub expected: String,
    /// Takes the key columns, and returns the `id` of each row that the table has with an equal key.
    pub ids: String,
    /// Like `ids`, but slower, for keys that contain NULL.
    pub ids_with_null: String,
}

impl Statements {
    pub fn new(table: &Table, spec: &TargetSpec) -> Self {
        let name = &table.qualified;
        let all = Vec::from_iter(&table.columns);
        let key = Vec::from_iter(spec.key.iter().map(|at| all[*at]));
        let names = list(&all, |_, column| column.quoted.clone());
        let (values, rows) = (list(&all, cast), unnest(&all));

        let has_key = |equal: fn(&str, &str) -> String| {
            list(&key, |at, column| equal(&format!("t.{}", column.quoted), &cast(at, column))).join(" AND ")
        };
        let is_equal = has_key(|left, right| format!("{left} = {right}"));
        // IS NOT DISTINCT FROM could not use the index.
        let is_not_distinct =
            has_key(|left, right| format!("({left} = {right} OR {left} IS NULL AND {right} IS NULL)"));

        let delete = |condition: &str| match key.is_empty() {
            true => format!("DELETE FROM {name}"),
            false => format!("DELETE FROM {name} t USING {} WHERE {condition}", unnest(&key)),
        };
        let stored_id = id(&list(&key, |_, column| format!("t.{}", column.quoted)));
        let ids = |condition: &str| {
            format!("SELECT u.ordinal, {stored_id} FROM {name} t, {} WHERE {condition}", unnest(&key))
        };

        let (columns, selected) = (names.join(", "), values.join(", "));
        let insert = format!("INSERT INTO {name} ({columns}) OVERRIDING SYSTEM VALUE SELECT {selected} FROM {rows}");
        Self {
            insert: match spec.mode {
                SinkMode::Append => insert,
                SinkMode::Upsert if key.is_empty() => format!("WITH earlier AS (DELETE FROM {name}) {insert}"),
                SinkMode::Upsert => format!("{insert} {}", on_conflict(&all, &key)),
            },
            delete: delete(&is_equal),
            delete_with_null: delete(&is_not_distinct),
            ids: ids(&is_equal),
            ids_with_null: ids(&is_not_distinct),
            changed_rows: changed(&all),
            changed_keys: changed(&key),
            scan: format!("SELECT {} FROM {name}", id_and_digest(&names, &spec.key)),
            expected: format!("SELECT ordinal, {} FROM {rows}", id_and_digest(&values, &spec.key)),
        }
    }
}

fn on_conflict(all: &[&Column], key: &[&Column]) -> String {
    let key = list(key, |_, column| column.quoted.clone());
    let updated =
        all.iter().filter(|column| !(key.contains(&column.quoted) && CANONICAL_TYPES.contains(&&*column.table_type)));
    let assignments = Vec::from_iter(updated.map(|column| format!("{0} = excluded.{0}", column.quoted)));

    match assignments.is_empty() {
        true => format!("ON CONFLICT ({}) DO NOTHING", key.join(", ")),
        false => format!("ON CONFLICT ({}) DO UPDATE SET {}", key.join(", "), assignments.join(", ")),
    }
}

/// A value is unchanged if it is equal after a conversion to the table's type and back.
fn changed(columns: &[&Column]) -> Option<String> {
    let converted = columns.iter().enumerate().filter(|(_, column)| column.table_type != column.view_type);
    let cases = String::from_iter(converted.map(|(at, column)| {
        // The type json has no equality.
        let compared = match column.view_type.as_str() {
            "json" => "jsonb",
            "json[]" => "jsonb[]",
            other => other,
        };
        let label = format!("{} {}", column.quoted, column.table_type).replace('\\', "\\\\").replace('\'', "''");
        format!(" WHEN {}::text::{compared} <> u.c{at}::{compared} THEN E'{label}'", cast(at, column))
    }));

    let checked = format!("SELECT ordinal, CASE{cases} END AS changed FROM {}", unnest(columns));
    (!cases.is_empty()).then(|| format!("SELECT * FROM ({checked}) checked WHERE changed IS NOT NULL"))
}

fn id_and_digest(values: &[String], key: &[usize]) -> String {
    let id = id(&Vec::from_iter(key.iter().map(|at| values[*at].clone())));
    format!("{id}, sha256(convert_to(ROW({})::text, 'UTF8')) AS digest", values.join(", "))
}

fn id(key: &[String]) -> String {
    let texts = Vec::from_iter(key.iter().map(|value| format!("{value}::text")));
    format!("json_build_array({})::text AS id", texts.join(", "))
}

fn unnest(columns: &[&Column]) -> String {
    let arrays = list(columns, |at, _| format!("unnest(${})", at + 1)).join(", ");
    let names = list(columns, |at, _| format!("c{at}")).join(", ");
    format!("ROWS FROM ({arrays}) WITH ORDINALITY u({names}, ordinal)")
}

fn cast(at: usize, column: &Column) -> String {
    format!("CAST(u.c{at} AS {})", column.table_type)
}

fn list(columns: &[&Column], item: impl Fn(usize, &Column) -> String) -> Vec<String> {
    columns.iter().enumerate().map(|(at, column)| item(at, column)).collect()
}
