//! `daybook table` lists, describes and deletes SQL tables. `describe` prints the definition of a table for Daybook,
//! for Apache Flink or for Apache Spark.
//!
//! The rows of a table are decoded from the records of a topic, so Flink and Spark read that topic through their Kafka
//! connectors. The table's *envelope* says what a record means: a new row, the new row of its key, or a change event in
//! Debezium's format.

mod flink;
mod spark;

use anyhow::bail;
use arrow::datatypes::DataType;
use clap::{Args, Subcommand};
use daybook_client::addresses::Protocol;
use daybook_client::output::Column::{Number, Text};
use daybook_client::output::{print_json, print_line};
use daybook_client::session::Session;
use daybook_table::{Column, ColumnOrigin, Envelope, Format, JsonPath, PathStep, TableDefinition};
use serde::Serialize;

use super::definitions::{self, DeleteRelationArguments};
use super::sql::Client;
use super::system_rows::{print, select};

/// The column that has the key of each record, if the table has no such column.
const KEY_COLUMN: &str = "record_key";

#[derive(Debug, Args)]
pub struct TableArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the tables. Only a table that stores its rows has a number of rows and a lag.
    List,
    /// Print the definition of a table, also for Apache Flink or Apache Spark.
    Describe {
        /// The name as in SQL, such as orders or shop.orders.
        name: String,
        /// Print a CREATE TABLE statement for Flink SQL that reads and writes the topic of the table.
        #[arg(long, conflicts_with = "spark")]
        flink: bool,
        /// Print an expression for Spark, in Python or Scala, that reads the topic of the table as a stream.
        #[arg(long)]
        spark: bool,
    },
    /// Delete a table. If the table has created its own topic, this also deletes that topic and its records.
    Delete(DeleteRelationArguments),
}

#[derive(Serialize)]
struct Description {
    definition: String,
    /// How the definition differs from the table.
    notes: Vec<String>,
}

pub fn run(session: &Session, arguments: &TableArguments) -> anyhow::Result<()> {
    let client = &mut Client::new(session)?;
    match &arguments.action {
        Action::List => list(session, client),
        Action::Describe { name, flink, spark } => describe(session, client, name, *flink, *spark),
        Action::Delete(arguments) => definitions::delete_relation(session, client, "table", arguments),
    }
}

fn list(session: &Session, client: &mut Client) -> anyhow::Result<()> {
    let columns = [
        Text("NAME"),
        Text("TOPIC"),
        Text("STATE"),
        Number("ROWS"),
        Number("LAG_RECORDS"),
        Text("OWNER"),
        Text("REASON"),
    ];
    print(session, &columns, &select(client, &columns, "daybook.tables ORDER BY name")?)
}

fn describe(session: &Session, client: &mut Client, name: &str, flink: bool, spark: bool) -> anyhow::Result<()> {
    let statement = definitions::find(client, "table", name)?.statement;
    let description = if flink || spark {
        let table = readable_table(name, &statement)?;
        let describe = if flink { flink::describe } else { spark::describe };
        describe(&table, session.address(Protocol::Kafka)?)
    } else {
        Description { definition: statement, notes: Vec::new() }
    };

    if session.is_json {
        return print_json(&description);
    }
    description.notes.iter().for_each(|note| eprintln!("note: {note}"));
    print_line(&description.definition)
}

/// Parses the statement. Fails if the connectors of the other engines cannot decode the records of its table.
fn readable_table(name: &str, statement: &str) -> anyhow::Result<TableDefinition> {
    const ADVICE: &str =
        "write it to a JSON topic with a sink and describe a table over that topic, or use an Iceberg sink";

    let Ok(mut table) = TableDefinition::parse(statement) else { bail!("{name} is not a table; {ADVICE}") };
    if table.format != Format::Json && !table.format.is_whole() {
        bail!("the records of {name} need a schema, but only plain JSON, TEXT and BYTES can be described; {ADVICE}");
    }
    // This is the envelope `CHANGES`, in which a record can also remove a row.
    if table.has_removals() {
        bail!("{name} has no key, and only Daybook understands the records that remove its rows; {ADVICE}");
    }

    // A `Captured` column belongs to a table that is copied from another database, and its field can have another name
    // in each version of the schema. The other engines know no versions, so they read the field with the current name.
    for column in table.columns.iter_mut().filter(|column| matches!(column.origin, ColumnOrigin::Captured(_))) {
        column.origin = ColumnOrigin::Value(JsonPath::field(&column.name));
    }
    Ok(table)
}

/// The notes that apply to both engines.
fn general_notes(table: &TableDefinition) -> Vec<String> {
    let mut notes = Vec::new();
    if table.envelope == Envelope::Debezium {
        notes.push(
            "each change must have the whole old and new row; in PostgreSQL, set REPLICA IDENTITY FULL".to_owned(),
        );
        notes.push(
            "older records lack renamed and added columns; ALTER SOURCE … COPY TABLE writes those rows again"
                .to_owned(),
        );
    } else if table.format == Format::Json && table.own_topic.is_none() {
        notes.push("unlike in Daybook, a column is NULL if its field in the records differs in case".to_owned());
    }
    notes
}

fn omitted(column: &Column) -> String {
    format!("column {} is omitted, because it is not a top-level field; extract it in the job", column.name)
}

/// The name of the field, if the path leads to a field of the outermost object.
fn top_level_field(path: &JsonPath) -> Option<&str> {
    if let [PathStep::Field(name)] = &path.steps[..] { Some(name) } else { None }
}

/// The type that both engines use for a value in JSON. They differ only in their names for timestamps.
fn type_name(data_type: &DataType, timestamp: &str, timestamp_with_zone: &str) -> String {
    let name = match data_type {
        DataType::Boolean => "BOOLEAN",
        DataType::Int16 => "SMALLINT",
        DataType::Int32 => "INT",
        DataType::Int64 => "BIGINT",
        DataType::Float32 => "FLOAT",
        DataType::Float64 => "DOUBLE",
        DataType::Date32 => "DATE",
        DataType::Timestamp(_, None) => timestamp,
        DataType::Timestamp(_, Some(_)) => timestamp_with_zone,
        DataType::Decimal128(precision, scale) => return format!("DECIMAL({precision}, {scale})"),
        DataType::List(item) => {
            return format!("ARRAY<{}>", type_name(item.data_type(), timestamp, timestamp_with_zone));
        }
        _ => "STRING",
    };
    name.to_owned()
}

/// The type of the values in the records. A time with a unit is a number there.
fn stored_type(column: &Column) -> DataType {
    match (&column.data_type, column.unit) {
        (data_type, None) => data_type.clone(),
        (DataType::List(_), Some(_)) => DataType::new_list(DataType::Int64, true),
        (_, Some(_)) => DataType::Int64,
    }
}

fn backquoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}
