//! The table into which `daybook load` writes. This file chooses its name, creates it if it is missing, and checks an
//! existing one against the arguments. It also matches the fields of a file to the columns, and builds the `COPY`
//! statement.
//!
//! The rows of a table are stored as the records of a Kafka topic. A new table either creates its topic, or reads an
//! existing one (`FROM TOPIC`). With `ENVELOPE UPSERT`, a record replaces the earlier row with its key.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use daybook_client::sql::ServerError;
use daybook_text::{QualifiedName, parse_name, quote_identifier, quoted, sqlstate, stored_name};

use super::chunks::Encoding;
use super::infer::FileColumn;
use crate::commands::sql::Client;

#[derive(Debug, Args)]
pub struct TargetArguments {
    /// The table, as written in SQL. By default, it is named after the topic or the first file.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,

    /// The topic of the table. By default, a new table creates a topic with its own name.
    #[arg(long)]
    topic: Option<String>,

    /// The primary key of a new table; may be repeated. A row replaces the earlier row with its key.
    #[arg(long, value_name = "FIELD", value_delimiter = ',')]
    key: Vec<String>,
}

pub struct Target {
    /// With its schema, unless that is `public`.
    pub name: String,
    pub schema: String,
    pub topic: String,
    /// The name for statements.
    pub written: String,
    columns: Vec<TableColumn>,
}

struct TableColumn {
    name: String,
    sql_type: String,
    is_key: bool,
}

impl TargetArguments {
    /// The name for statements.
    pub fn table_name(&self, files: &[PathBuf]) -> anyhow::Result<String> {
        if let Some(table) = &self.table {
            let QualifiedName { schema, name, .. } =
                parse_name(table).with_context(|| format!("--table {table} is not a name; put it in double quotes"))?;
            return Ok(schema.map(|schema| quoted(&schema) + ".").unwrap_or_default() + &quoted(&name));
        }

        let stem = files.first().filter(|path| path.as_os_str() != "-").and_then(|path| path.file_prefix()?.to_str());
        let name =
            self.topic.as_deref().or(stem).context("name a file, or use --table or --topic to load standard input")?;
        Ok(quoted(&name.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "_")))
    }

    /// Returns the statement.
    pub fn create(&self, client: &mut Client, name: &str, columns: &[FileColumn]) -> anyhow::Result<String> {
        let has_topic = self.topic.as_deref().map(|topic| topic_id(client, topic)).transpose()?.flatten().is_some();
        let statement = self.create_statement(name, columns, has_topic)?;
        client.execute(&statement, None).map(|_| statement)
    }

    pub fn create_statement(&self, name: &str, columns: &[FileColumn], has_topic: bool) -> anyhow::Result<String> {
        let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
        let key = self.key.iter().map(|field| {
            let found = position(&names, field).map(|at| quote_identifier(names[at]));
            found.with_context(|| format!("the key \"{field}\" is not one of the fields: {}", names.join(", ")))
        });
        let key = key.collect::<anyhow::Result<Vec<_>>>()?.join(", ");

        let item = |column: &FileColumn| {
            format!("{} {}", quote_identifier(&column.name), column.sql_type.as_deref().unwrap_or("TEXT"))
        };
        let items: Vec<_> =
            columns.iter().map(item).chain((!key.is_empty()).then(|| format!("PRIMARY KEY ({key})"))).collect();

        let topic = match self.topic.as_deref().map(literal) {
            Some(topic) if has_topic && key.is_empty() => format!(" FROM TOPIC {topic}"),
            Some(topic) if has_topic => format!(" FROM TOPIC {topic} ENVELOPE UPSERT"),
            Some(topic) => format!(" WITH (topic = {topic})"),
            None => String::new(),
        };
        Ok(format!("CREATE TABLE {name} (\n    {}\n){topic}", items.join(",\n    ")))
    }

    /// Fails if the table contradicts the arguments.
    pub fn check(&self, target: &Target) -> anyhow::Result<()> {
        let Target { name, topic, .. } = target;
        ensure!(
            self.topic.as_ref().is_none_or(|given| given == topic),
            "table {name} exists and has the topic {topic}; omit --topic, or choose another --table"
        );

        let key: Vec<_> =
            target.columns.iter().filter(|column| column.is_key).map(|column| column.name.as_str()).collect();
        let is_same = self.key.len() == key.len() && self.key.iter().all(|field| position(&key, field).is_some());
        ensure!(
            self.key.is_empty() || is_same,
            "table {name} exists without this primary key; omit --key, or choose another --table"
        );
        Ok(())
    }
}

impl Target {
    pub fn find(client: &mut Client, written: &str) -> anyhow::Result<Option<Self>> {
        let [name, _] = match select(client, &format!("SHOW CREATE TABLE {written}")) {
            Err(error) if has_code(&error, sqlstate::UNDEFINED_TABLE) => return Ok(None),
            rows => rows?.pop().unwrap_or_default(),
        };

        let mut tables = select(client, "SHOW TABLES")?.into_iter();
        let found = tables.find(|[schema, table, _]| stored_name(Some(schema), table) == name);
        let [schema, _, topic] =
            found.with_context(|| format!("{name} exists and is not a table; choose another --table"))?;

        let columns = select(client, &format!("DESCRIBE TABLE {written}"))?.into_iter();
        let columns =
            columns.map(|[name, sql_type, _, key]| TableColumn { name, sql_type, is_key: key == "yes" }).collect();
        Ok(Some(Self { name, schema, topic, written: written.to_owned(), columns }))
    }

    /// The `COPY` statement for a file with these fields, and how to write each.
    pub fn copy_statement(&self, fields: &[FileColumn], by_name: bool) -> anyhow::Result<(String, Vec<Encoding>)> {
        let table = &self.written;
        let names = Vec::from_iter(self.columns.iter().map(|column| column.name.as_str()));
        let mut listed = Vec::new();
        let mut encodings = Vec::new();

        for (at, field) in fields.iter().enumerate() {
            let column =
                if by_name { position(&names, &field.name) } else { Some(at) }.and_then(|at| self.columns.get(at));
            let TableColumn { name, sql_type, .. } = column.with_context(|| {
                format!("table {table} has no column \"{}\"; add it with ALTER TABLE {table} ADD COLUMN", field.name)
            })?;

            listed.push(quote_identifier(name));
            encodings.push(Encoding {
                name_bytes: name.len(),
                is_json: sql_type.starts_with("json"),
                is_array: sql_type.ends_with("[]"),
            });
        }

        let options = if self.columns.iter().any(|column| column.is_key) { " (ON_CONFLICT 'replace')" } else { "" };
        Ok((format!("COPY {table} ({}) FROM STDIN{options}", listed.join(", ")), encodings))
    }
}

pub fn topic_id(client: &mut Client, topic: &str) -> anyhow::Result<Option<String>> {
    Ok(select(client, &format!("SELECT id FROM daybook.topics WHERE name = {}", literal(topic)))?.pop().map(|[id]| id))
}

/// The first `N` columns of a result. NULL is empty.
pub fn select<const N: usize>(client: &mut Client, text: &str) -> anyhow::Result<Vec<[String; N]>> {
    let columns =
        |row: Vec<Option<String>>| std::array::from_fn(|at| row.get(at).cloned().flatten().unwrap_or_default());
    Ok(client.rows(text)?.into_iter().map(columns).collect())
}

pub fn has_code(error: &anyhow::Error, code: &str) -> bool {
    error.downcast_ref::<ServerError>().is_some_and(|error| error.sqlstate == code)
}

pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Finds `field` among the names. An exact match is preferred, and otherwise case is ignored.
fn position(names: &[&str], field: &str) -> Option<usize> {
    let lower = field.to_lowercase();
    names.iter().position(|name| *name == field).or_else(|| names.iter().position(|name| name.to_lowercase() == lower))
}
