//! Creates the table and its missing columns, and checks that an existing table replaces rows by the sink's key.
//!
//! In a table that a sink has created, it also renames and widens columns. ClickHouse allows neither for the sorting key.

use arrow::array::new_empty_array;
use bytes::BytesMut;
use daybook_connector_api::sink::{SinkMode, TargetError, TargetSpec, check_owner};
use daybook_value::Cells;
use serde::Deserialize;

use super::client::{Client, identifier, literal};
use super::types_and_row_binary::{self, Encoding};
use super::widening::is_wider;

pub(super) const VERSION: &str = "_daybook_version";
pub(super) const DELETED: &str = "_daybook_deleted";
/// The key of appended rows: sink, generation, partition, offset and ordinal.
const ORIGIN: &str = "_daybook_origin";
const OWN_COLUMNS: [(&str, &str); 3] =
    [(VERSION, "UInt64"), (DELETED, "UInt8"), (ORIGIN, "Tuple(UUID, UInt64, Int64, Int64, UInt32)")];
/// Always 0. It is the sorting key of a table with one row, since the engine needs one.
const SINGLE: &str = "_daybook_single";
/// The comment that marks a table whose columns a sink may change.
const CREATED_BY_SINK: &str = "Created by a Daybook sink";
const POSITIONS: &str = "daybook_sinks";
const POSITIONS_CLAUSES: &str = "(target String, uuid String, sink String, version UInt64, position String) \
    ENGINE = ReplacingMergeTree(version) ORDER BY target";

/// Names are quoted.
pub(super) struct Table {
    pub name: String,
    pub key: Vec<String>,
    pub positions: String,
    /// The key of its row in `positions`.
    pub target: String,
    /// A table that was created again keeps its owner, but has no position.
    pub uuid: String,
    pub has_constraints: bool,
    pub insert: String,
    /// The names and types that precede the rows. ClickHouse refuses the insert if a type has changed.
    pub header: BytesMut,
    /// For each column of the sink.
    pub encodings: Vec<Encoding>,
    lookup: String,
}

#[derive(Deserialize)]
struct Definition {
    uuid: String,
    engine: String,
    sorting_key: String,
    statement: String,
    comment: String,
}

#[derive(Deserialize)]
struct Column {
    name: String,
    data_type: String,
    is_in_sorting_key: u8,
    is_in_partition_key: u8,
}

/// A table that may not exist yet.
struct Named<'a> {
    client: &'a Client,
    database: &'a str,
    table: &'a str,
}

/// The database and the table that the sink writes.
pub(super) fn names_in(spec: &TargetSpec) -> (&str, &str) {
    (spec.options.get("database").unwrap_or("default"), spec.options.get("table").unwrap_or(&spec.name))
}

impl Table {
    pub(super) async fn prepare(client: &Client, spec: &TargetSpec) -> Result<Self, TargetError> {
        let (database, table) = names_in(spec);
        if table == POSITIONS {
            return Err(TargetError::Invalid(format!("{table} stores the positions of sinks; choose another table")));
        }

        let table = Named { client, database, table };
        let fields = spec.schema.fields();
        let cells = fields.iter().map(|field| Cells::of(field, &new_empty_array(field.data_type())));
        let cells: Vec<_> = cells.collect::<Result<_, _>>().map_err(TargetError::invalid)?;

        let (own, key) = match spec.mode {
            SinkMode::Upsert => (&OWN_COLUMNS[..2], spec.key.iter().map(|&at| fields[at].name().as_str()).collect()),
            SinkMode::Append => (&OWN_COLUMNS[..], vec![ORIGIN]),
        };
        let names = fields.iter().map(|field| field.name().as_str());
        let mut columns: Vec<_> = names.zip(cells.iter().map(types_and_row_binary::default_type)).collect();
        columns.extend(own.iter().map(|&(name, data_type)| (name, data_type.to_owned())));

        let clauses = table_clauses(&columns, &key);
        let definition = table.create(&format!("{clauses} COMMENT {}", literal(CREATED_BY_SINK))).await?;
        let mut existing = table.columns().await?;
        if !replaces_by(&key, spec.mode, &definition, &existing) {
            return Err(TargetError::Invalid(format!(
                "the table {} does not replace rows by the sink's key; rename it so that the sink creates a new one, or \
                 define it as {clauses}",
                table.quoted()
            )));
        }

        let positions = Named { table: POSITIONS, ..table };
        let target = literal(table.table);
        positions.create(POSITIONS_CLAUSES).await?;
        let query = format!("SELECT sink FROM {} FINAL WHERE target = {target}", positions.quoted());
        let owner = client.select::<(String,)>(query).await?.pop().map(|(name,)| name);
        check_owner(spec, &table.quoted(), owner.as_deref(), table.has_rows()).await?;

        if definition.comment == CREATED_BY_SINK {
            table.rename_columns(spec, &mut existing).await?;
            table.widen_columns(&columns, &mut existing).await?;
        }

        let mut encodings = Vec::new();
        for ((name, data_type), cells) in columns.iter_mut().zip(&cells) {
            let found = existing.iter().find(|column| column.name == *name).map(|column| &column.data_type);
            let actual = found.unwrap_or(data_type).clone();
            encodings.push(Encoding::of(&actual, cells).ok_or_else(|| {
                TargetError::Invalid(format!(
                    "the column {name} has the type {actual} in ClickHouse; change it to {data_type}"
                ))
            })?);

            if found.is_none() {
                table.alter(format!("ADD COLUMN IF NOT EXISTS {} {actual}", identifier(name))).await?;
            }
            *data_type = actual;
        }

        let names: Vec<_> = columns.iter().map(|(name, _)| identifier(name)).collect();
        Ok(Self {
            name: table.quoted(),
            key: key.into_iter().map(identifier).collect(),
            positions: positions.quoted(),
            target,
            uuid: literal(&definition.uuid),
            has_constraints: definition.statement.contains(" CONSTRAINT "),
            insert: format!("INSERT INTO {} ({}) FORMAT RowBinaryWithNamesAndTypes", table.quoted(), names.join(", ")),
            header: types_and_row_binary::header(&columns),
            encodings,
            lookup: format!(
                "SELECT 1 FROM system.tables WHERE {} AND uuid = {}",
                table.condition("name"),
                literal(&definition.uuid)
            ),
        })
    }

    /// Fails if another table has taken the name.
    pub(super) async fn check_exists(&self, client: &Client) -> Result<(), TargetError> {
        let found = client.select::<(u8,)>(self.lookup.clone()).await?.pop();
        found.map(drop).ok_or_else(|| TargetError::Unavailable(format!("the table {} was dropped", self.name)))
    }
}

impl Named<'_> {
    fn quoted(&self) -> String {
        format!("{}.{}", identifier(self.database), identifier(self.table))
    }

    /// Selects the table in a system table whose `column` has the name.
    fn condition(&self, column: &str) -> String {
        format!("database = {} AND {column} = {}", literal(self.database), literal(self.table))
    }

    /// Needs the right to create the table only if it is missing.
    async fn create(&self, clauses: &str) -> Result<Definition, TargetError> {
        let condition = self.condition("name");
        let query = format!(
            "SELECT uuid, engine_full, sorting_key, create_table_query, comment FROM system.tables WHERE {condition}"
        );
        if let Some(definition) = self.client.select(query.clone()).await?.pop() {
            return Ok(definition);
        }

        self.client.execute(format!("CREATE TABLE IF NOT EXISTS {} {clauses}", self.quoted())).await?;
        let created = self.client.select(query).await?.pop();
        created.ok_or_else(|| TargetError::Unavailable(format!("the new table {} is not visible yet", self.quoted())))
    }

    async fn columns(&self) -> Result<Vec<Column>, TargetError> {
        let condition = self.condition("table");
        let query =
            format!("SELECT name, type, is_in_sorting_key, is_in_partition_key FROM system.columns WHERE {condition}");
        self.client.select(query).await
    }

    async fn has_rows(&self) -> Result<bool, TargetError> {
        Ok(!self.client.select::<(u8,)>(format!("SELECT 1 FROM {} LIMIT 1", self.quoted())).await?.is_empty())
    }

    async fn rename_columns(&self, spec: &TargetSpec, existing: &mut [Column]) -> Result<(), TargetError> {
        for (field, description) in spec.schema.fields().iter().zip(&spec.table.columns) {
            let index_of = |name: &String| existing.iter().position(|column| column.name == *name);
            if index_of(field.name()).is_some() {
                continue;
            }
            let is_unused = |name: &String| spec.schema.index_of(name).is_err();
            let found = description.former_names.iter().filter(|name| is_unused(name)).find_map(index_of);
            let Some(index) = found else { continue };

            let former_name = std::mem::replace(&mut existing[index].name, field.name().clone());
            self.alter(format!("RENAME COLUMN {} TO {}", identifier(&former_name), identifier(field.name()))).await?;
        }
        Ok(())
    }

    async fn widen_columns(&self, wanted: &[(&str, String)], existing: &mut [Column]) -> Result<(), TargetError> {
        for column in existing {
            let Some((name, data_type)) = wanted.iter().find(|(name, _)| *name == column.name) else { continue };
            if *data_type == column.data_type || !is_wider(data_type, &column.data_type) {
                continue;
            }
            if column.is_in_sorting_key != 0 {
                return Err(TargetError::Invalid(format!(
                    "ClickHouse cannot change the key column {name} to {data_type}; rename the table {} so that the sink \
                     creates a new one",
                    self.quoted()
                )));
            }

            self.alter(format!("MODIFY COLUMN {} {data_type}", identifier(name))).await?;
            column.data_type.clone_from(data_type);
        }
        Ok(())
    }

    async fn alter(&self, action: String) -> Result<(), TargetError> {
        self.client.execute_long(format!("ALTER TABLE {} {action}", self.quoted())).await
    }
}

fn table_clauses(columns: &[(&str, String)], key: &[&str]) -> String {
    let columns: Vec<_> = columns.iter().map(|(name, data_type)| format!("{} {data_type}", identifier(name))).collect();
    let key: Vec<_> = key.iter().map(|name| identifier(name)).collect();
    let (single, key) =
        if key.is_empty() { (format!(", {SINGLE} UInt8"), SINGLE.to_owned()) } else { (String::new(), key.join(", ")) };

    // Without fsync, a power failure could keep the position and lose the rows.
    format!(
        "({}{single}) ENGINE = ReplacingMergeTree({VERSION}, {DELETED}) ORDER BY ({key}) \
         SETTINGS allow_nullable_key = 1, fsync_after_insert = 1, fsync_part_directory = 1",
        columns.join(", ")
    )
}

/// An appended row never changes, so its table can also be sorted and partitioned by other columns.
fn replaces_by(key: &[&str], mode: SinkMode, definition: &Definition, columns: &[Column]) -> bool {
    let engine = &definition.engine;
    let is_replacing = engine.contains("ReplacingMergeTree(") && engine.contains(&format!("{VERSION}, {DELETED})"));

    // A function of a column can have the same value for different keys.
    let terms = definition.sorting_key.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    let terms = format!(", {}, ", terms.unwrap_or(&definition.sorting_key));
    let is_term = |name: &str| terms.contains(&format!(", {name}, "));
    let has_key = key.iter().all(|name| is_term(name) || is_term(&identifier(name)));

    let mut used = columns.iter().filter(|column| column.is_in_sorting_key != 0 || column.is_in_partition_key != 0);
    let has_only_key = used.all(|column| key.contains(&column.name.as_str()) || column.name == SINGLE);
    is_replacing && has_key && (has_only_key || mode == SinkMode::Append)
}
