//! Converts the definitions of the tables that sources capture, and gives their topics schema versions.
//!
//! In format 3, a column has listed its former names, and has read the first of them that a record had. If a view still
//! used a former name, that name was a further column, an *alias*. Those records name no schema version, so they now have
//! the first one, which lists all these names.

use std::collections::BTreeMap;

use daybook_connector_statements::source::CapturedTable;
use daybook_kv::{Op, Space, Store};
use daybook_sql_catalog::SqlCatalog;
use daybook_text::quote_identifier;
use daybook_types::codec::Reader;
use daybook_types::{
    ColumnId, Lsn, SchemaHistory, TableVersion, TopicId, UpstreamColumn, UpstreamColumns, VersionColumn,
};
use serde_json::Value;

use crate::{Result, put, sources};

/// Separates the statement from the JSON from which it was generated.
const MARKER: &str = "\n-- captured: ";

/// The JSON of a captured table in format 3.
#[derive(Clone)]
pub(crate) struct OldCapturedTable(Value);

/// The schema versions of all captured topics that have a table, by the names of the topics.
pub(crate) struct CapturedTables(BTreeMap<String, SchemaHistory>);

impl CapturedTables {
    /// Creates the schema versions, and adds them to `changes`.
    pub fn register(index: &Store, catalog: &SqlCatalog, changes: &mut Vec<Op>) -> Result<Self> {
        let mut by_topic = BTreeMap::<String, Vec<OldCapturedTable>>::new();
        for table in catalog.all().filter_map(|item| OldCapturedTable::parse(item.statement())) {
            by_topic.entry(text(&table.0["topic"]).to_owned()).or_default().push(table);
        }

        let topics = topic_ids(index)?;
        let mut histories = BTreeMap::new();
        for (topic, tables) in by_topic {
            // All tables over one topic follow the same table of the database, unless that is missing.
            let table = tables.iter().find(|table| table.0["is_missing"] != true).unwrap_or(&tables[0]);
            let mut history = SchemaHistory::new(topics.get(&topic).copied().unwrap_or_default());
            history.register(&table.upstream_columns(index, catalog)?, true);

            let mut earlier = Vec::new();
            for column in tables.iter().flat_map(OldCapturedTable::columns) {
                let Some(id) = history.id_in(TableVersion::FIRST, text(&column["name"])) else { continue };
                let names = texts(&column["former"]).map(|name| VersionColumn { id, name: name.to_owned() });
                earlier.extend(Vec::from_iter(names.filter(|name| !earlier.contains(name))));
            }
            history.add_earlier_names(earlier);

            changes.extend(topics.get(&topic).map(|id| put(Space::SchemaHistories, id.as_bytes(), history.encode())));
            histories.insert(topic, history);
        }
        Ok(Self(histories))
    }

    /// The id of the column that has this name or alias in the old `statement`. `None` if that is not a captured table.
    pub fn id_of(&self, statement: &str, name: &str) -> Option<ColumnId> {
        let table = OldCapturedTable::parse(statement)?;
        self.0.get(text(&table.0["topic"]))?.id_in(TableVersion::FIRST, name)
    }

    /// The current text for the table `name`. `None` if the old `statement` is not that of a captured table.
    pub fn convert(&self, statement: &str, name: &str) -> Result<Option<String>> {
        let Some(OldCapturedTable(mut table)) = OldCapturedTable::parse(statement) else { return Ok(None) };
        let history = self.0.get(text(&table["topic"])).ok_or("a view has a captured table that does not exist")?;

        let mut last_id = ColumnId(history.current_columns().len() as u32);
        for column in table["columns"].as_array_mut().into_iter().flatten() {
            // Only a table that the source no longer follows can have a column that the topic does not have.
            let id = history.id_in(TableVersion::FIRST, text(&column["name"])).unwrap_or(ColumnId(last_id.0 + 1));
            last_id = last_id.max(id);
            column["id"] = id.0.into();
            column["id_in_topic"] = id.0.into();
            column["values_from"] = 0.into();
        }
        table["topic_id"] = serde_json::to_value(history.topic)?;
        table["last_id"] = last_id.0.into();
        table["dropped"] = Value::Array(Vec::new());
        Ok(Some(serde_json::from_value::<CapturedTable>(table)?.text(name)))
    }
}

impl OldCapturedTable {
    /// `None` for any other statement.
    pub fn parse(statement: &str) -> Option<Self> {
        serde_json::from_str(statement.rsplit_once(MARKER)?.1).ok().map(Self)
    }

    /// The table as a materialized view that was created at `lsn` has seen it.
    pub fn seen_at(mut self, lsn: Lsn) -> Self {
        if let Some(columns) = self.0["columns"].as_array_mut() {
            columns.retain(|column| column["added_after"].as_u64().is_none_or(|after| lsn.0 > after));
        }
        self
    }

    /// The old text for the table `name`, as far as planning needs it: the columns, the aliases and the key.
    pub fn text(&self, name: &str) -> String {
        let declared = |column: &Value, name: &str| {
            let sql_type = column["declared"].as_str().unwrap_or(text(&column["sql_type"]));
            format!("{} {sql_type}", quote_identifier(name))
        };
        let mut parts = Vec::from_iter(self.columns().map(|column| declared(column, text(&column["name"]))));
        parts.extend(self.columns().flat_map(|column| texts(&column["aliases"]).map(|alias| declared(column, alias))));

        let key = self.columns().filter(|column| column["is_key"] == true);
        let key = Vec::from_iter(key.map(|column| quote_identifier(text(&column["name"]))));
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
        format!(
            "CREATE TABLE {} ({}) FROM TOPIC {} FORMAT JSON ENVELOPE DEBEZIUM{MARKER}{}",
            quote_identifier(name),
            parts.join(", "),
            quote_identifier(text(&self.0["topic"])),
            self.0
        )
    }

    /// The present name of the column that has `name` as its name or as an alias.
    pub fn column_name(&self, name: &str) -> Option<&str> {
        let has_name = |column: &&Value| column["name"] == name || texts(&column["aliases"]).any(|alias| alias == name);
        self.columns().find(has_name).map(|column| text(&column["name"]))
    }

    fn columns(&self) -> impl Iterator<Item = &Value> {
        self.0["columns"].as_array().into_iter().flatten()
    }

    /// With the numbers of PostgreSQL, a column is recognized even if it is renamed before the source runs again. Those
    /// of MySQL were only positions, so its columns are recognized by their names.
    fn upstream_columns(&self, index: &Store, catalog: &SqlCatalog) -> Result<UpstreamColumns> {
        let oid = self.0["oid"].as_u64().unwrap_or_default();
        let numbering = sources::postgres_numbering(index, catalog, text(&self.0["source"]), oid)?;
        let columns = self.columns().map(|column| UpstreamColumn {
            number: numbering.and(column["number"].as_u64()).unwrap_or_default() as u32,
            name: text(&column["name"]).to_owned(),
            key_field: (column["is_key"] == true).then(|| text(&column["name"]).to_owned()),
            missing_value: None,
        });
        Ok(UpstreamColumns { numbering: numbering.unwrap_or_default(), columns: columns.collect() })
    }
}

fn topic_ids(index: &Store) -> Result<BTreeMap<String, TopicId>> {
    let mut ids = BTreeMap::new();
    for entry in index.scan(Space::Topics, &[]) {
        let (id, value) = entry?;
        let (_version, name) = Reader::new(value).get::<(u8, String)>()?;
        ids.insert(name, Reader::new(id).get()?);
    }
    Ok(ids)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().map(text)
}
