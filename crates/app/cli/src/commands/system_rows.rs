//! Runs a query and prints its rows as a table or as JSON. Commands such as `daybook sink list` use this, because they
//! only read a system table, like `daybook.sinks`.

use daybook_client::output::{Column, TextTable, print_json};
use daybook_client::session::Session;
use serde_json::{Map, Value, json};

use super::sql::Client;

/// Longer values are cut in a table. `--json` shows them in full.
const CELL_CHARS_MAX: usize = 200;

/// Values by the names of their columns, in lower case.
pub(super) type Row = Map<String, Value>;

pub(super) fn select(client: &mut Client, columns: &[Column], from: &str) -> anyhow::Result<Vec<Row>> {
    let names = Vec::from_iter(columns.iter().map(|column| format!("\"{}\"", name_of(column)))).join(", ");
    query(client, columns, &format!("SELECT {names} FROM {from}"))
}

pub(super) fn query(client: &mut Client, columns: &[Column], statement: &str) -> anyhow::Result<Vec<Row>> {
    let field = |(column, cell): (&Column, Option<String>)| match column {
        Column::Number(_) => (name_of(column), json!(cell.and_then(|text| text.parse::<u64>().ok()))),
        Column::Text(_) => (name_of(column), json!(cell)),
    };
    Ok(client.rows(statement)?.into_iter().map(|row| columns.iter().zip(row).map(field).collect()).collect())
}

pub(super) fn print(session: &Session, columns: &[Column], rows: &[Row]) -> anyhow::Result<()> {
    if session.is_json {
        return print_json(&rows);
    }

    let mut table = TextTable::new(columns);
    for row in rows {
        table.row(columns.iter().map(|column| match row.get(&name_of(column)) {
            Some(Value::String(text)) => {
                console::truncate_str(&text.replace(char::is_control, " "), CELL_CHARS_MAX, "…").into_owned()
            }
            Some(Value::Number(number)) => number.to_string(),
            _ => "-".to_owned(),
        }));
    }
    table.print()
}

fn name_of((Column::Text(title) | Column::Number(title)): &Column) -> String {
    title.to_ascii_lowercase()
}

pub(super) fn number(row: &Row, column: &str) -> u64 {
    row.get(column).and_then(Value::as_u64).unwrap_or_default()
}

pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
