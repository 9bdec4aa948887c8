//! Prepares the table that a ClickHouse sink writes, when the sink connects.
//!
//! It creates the table and its missing columns. It checks that an existing table replaces rows by the sink's key,
//! because the sink relies on that when it repeats an insert.
//!
//! In a table that a sink has created, this file also renames and widens columns. ClickHouse allows neither for the
//! sorting key.
//!
//! The table's comment stores which column of the input each column has, by ids that survive renames. If a key column
//! of the input is renamed, it keeps its old name here, and the new name becomes an `ALIAS` column. The table
//! `daybook_sinks` stores for each target which sink owns it, and its *position*, which says how far that sink has
//! written.
//!
//! `TargetSpec` describes the sink: its options, its columns and its key. The sink either keeps one row for each key
//! (*upserts*), or *appends* rows. `ColumnIds` maps the ids of the input's columns to their names. `Cells` reads the
//! values of one Arrow column, and an `Encoding` writes them as one ClickHouse type.

use std::collections::BTreeMap;

use arrow::array::new_empty_array;
use bytes::BytesMut;
use daybook_connector_api::sink::{ColumnIds, SinkMode, TargetError, TargetSpec, check_owner};
use daybook_value::Cells;
use serde::Deserialize;

use super::client::{Client, identifier, literal};
use super::renamed_key::{ALIAS_COMMENT, keep_names};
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
/// Begins the comment of a table whose columns a sink may change. Its [`ColumnIds`] follow.
const CREATED_BY_SINK: &str = "Created by a Daybook sink";
const POSITIONS: &str = "daybook_sinks";
const POSITIONS_CLAUSES: &str = "(target String, uuid String, sink String, version UInt64, position String) \
    ENGINE = ReplacingMergeTree(version) ORDER BY target";

/// Names are quoted.
pub(super) struct ClickHouseTable {
    pub name: String,
    pub key: Vec<String>,
    /// The names and types of those columns.
    pub key_structure: String,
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
    pub column_ids: Option<ColumnIds>,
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
    comment: String,
    default_expression: String,
}

/// What ClickHouse knows about a table without reading it.
pub(super) struct Summary {
    pub has_ttl: bool,
    pub is_empty: bool,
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

impl ClickHouseTable {
    pub(super) async fn prepare(client: &Client, spec: &TargetSpec) -> Result<Self, TargetError> {
        let (database, table) = names_in(spec);
        if table == POSITIONS {
            return Err(TargetError::Invalid(format!("{table} stores the positions of sinks; choose another table")));
        }

        let table = Named { client, database, table };
        let positions = Named { table: POSITIONS, ..table };
        let target = literal(table.table);
        positions.create(POSITIONS_CLAUSES).await?;
        let query = format!("SELECT sink FROM {} FINAL WHERE target = {target}", positions.quoted());
        let owner = client.select::<(String,)>(query).await?.pop().map(|(name,)| name);
        let found = table.definition().await?;
        // A sink of upserts deletes the rows that its input lacks. `check_owner` therefore refuses a table with rows
        // that this sink does not own, unless the option `overwrite` is set.
        let has_rows = async { if found.is_some() { table.has_rows().await } else { Ok(false) } };
        check_owner(spec, &table.quoted(), owner.as_deref(), has_rows).await?;

        let mut spec = spec.clone();
        let column_ids = match &found {
            Some(found) => table.rename_columns(&mut spec, &found.comment).await?,
            None => ColumnIds::of(&spec),
        };

        let fields = spec.schema.fields();
        // Empty arrays are enough here, because only the types of the columns are needed.
        let cells = fields.iter().map(|field| Cells::of(field, &new_empty_array(field.data_type())));
        let cells: Vec<_> = cells.collect::<Result<_, _>>().map_err(TargetError::invalid)?;

        // Only appends need the third column, the origin, which is their key.
        let (own, key) = match spec.mode {
            SinkMode::Upsert => (&OWN_COLUMNS[..2], spec.key.iter().map(|&at| fields[at].name().as_str()).collect()),
            SinkMode::Append => (&OWN_COLUMNS[..], vec![ORIGIN]),
        };
        let names = fields.iter().map(|field| field.name().as_str());
        let mut columns: Vec<_> = names.zip(cells.iter().map(types_and_row_binary::default_type)).collect();
        columns.extend(own.iter().map(|&(name, data_type)| (name, data_type.to_owned())));

        let clauses = table_clauses(&columns, &key);
        let definition = table.create(&format!("{clauses} COMMENT {}", comment_with(column_ids.as_ref()))).await?;
        let mut existing = table.columns().await?;
        if !replaces_by(&key, spec.mode, &definition, &existing) {
            return Err(TargetError::Invalid(format!(
                "the table {} does not replace rows by the sink's key; rename it so that the sink creates a new one, or \
                 define it as {clauses}",
                table.quoted()
            )));
        }

        if definition.comment.starts_with(CREATED_BY_SINK) {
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
        let typed = |name: &&str| {
            columns
                .iter()
                .find(|(other, _)| other == name)
                .map(|(_, data_type)| format!("{} {data_type}", identifier(name)))
        };
        let key_structure = Vec::from_iter(key.iter().filter_map(typed)).join(", ");
        Ok(Self {
            name: table.quoted(),
            key_structure,
            key: key.into_iter().map(identifier).collect(),
            positions: positions.quoted(),
            target,
            uuid: literal(&definition.uuid),
            has_constraints: definition.statement.contains(" CONSTRAINT "),
            insert: format!("INSERT INTO {} ({}) FORMAT RowBinaryWithNamesAndTypes", table.quoted(), names.join(", ")),
            header: types_and_row_binary::header(&columns),
            encodings,
            column_ids,
            lookup: format!(
                "SELECT engine_full, total_rows FROM system.tables WHERE {} AND uuid = {}",
                table.condition("name"),
                literal(&definition.uuid)
            ),
        })
    }

    /// Fails if another table has taken the name.
    pub(super) async fn summary(&self, client: &Client) -> Result<Summary, TargetError> {
        let found = client.select::<(String, Option<u64>)>(self.lookup.clone()).await?.pop();
        let (engine, rows) =
            found.ok_or_else(|| TargetError::Unavailable(format!("the table {} was dropped", self.name)))?;
        Ok(Summary { has_ttl: engine.contains(" TTL "), is_empty: rows == Some(0) })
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

    async fn definition(&self) -> Result<Option<Definition>, TargetError> {
        let condition = self.condition("name");
        let query = format!(
            "SELECT uuid, engine_full, sorting_key, create_table_query, comment FROM system.tables WHERE {condition}"
        );
        Ok(self.client.select(query).await?.pop())
    }

    /// Needs the right to create the table only if it is missing.
    async fn create(&self, clauses: &str) -> Result<Definition, TargetError> {
        if let Some(definition) = self.definition().await? {
            return Ok(definition);
        }

        self.client.execute(format!("CREATE TABLE IF NOT EXISTS {} {clauses}", self.quoted())).await?;
        let created = self.definition().await?;
        created.ok_or_else(|| TargetError::Unavailable(format!("the new table {} is not visible yet", self.quoted())))
    }

    async fn columns(&self) -> Result<Vec<Column>, TargetError> {
        let condition = self.condition("table");
        let query = format!(
            "SELECT name, type, is_in_sorting_key, is_in_partition_key, comment, default_expression \
             FROM system.columns WHERE {condition}"
        );
        self.client.select(query).await
    }

    async fn has_rows(&self) -> Result<bool, TargetError> {
        Ok(!self.client.select::<(u8,)>(format!("SELECT 1 FROM {} LIMIT 1", self.quoted())).await?.is_empty())
    }

    /// Follows the renames of the input, if a sink has created the table. `spec` gets the names that the sink must write.
    async fn rename_columns(&self, spec: &mut TargetSpec, comment: &str) -> Result<Option<ColumnIds>, TargetError> {
        let stored = comment.strip_prefix(CREATED_BY_SINK).map(ColumnIds::decode);
        let Some((stored, present)) = stored.zip(ColumnIds::of(spec)) else { return Ok(None) };

        let (old_aliases, columns): (Vec<_>, Vec<_>) =
            self.columns().await?.into_iter().partition(|column| column.comment == ALIAS_COMMENT);
        let existing = columns.iter().map(|column| column.name.clone()).collect();
        // `stored` has the names that the table's comment records, and `present` those that the input has now.
        // `checked` keeps only the recorded names that are still true of the table.
        let mut ids = stored.clone().checked(&existing, &present);

        let key =
            Vec::from_iter(columns.iter().filter(|column| column.is_in_sorting_key != 0).map(|column| &*column.name));
        // A key column cannot be renamed, so `keep_names` gives it its old name in `spec`. `aliases` maps each new name
        // to that old one, such as `customer_id` to `id`.
        let aliases = keep_names(spec, &ids, &key).ok_or_else(|| self.key_is_fixed())?;
        let wanted = ColumnIds::of(spec).expect("other names have the same ids");
        // Plan for the input's own names, so that another column which has the name of an alias moves away. Then drop
        // the renames of the key columns themselves.
        let mut renames = ids.renames_to(&present, &existing);
        renames.retain(|rename| aliases.get(&rename.to) != Some(&rename.from));
        if renames.iter().any(|rename| key.contains(&rename.from.as_str())) {
            return Err(self.key_is_fixed());
        }

        let missing_aliases = self.drop_other_aliases(old_aliases, aliases).await?;
        // One statement cannot rename a column twice. Each one therefore stores the ids that are true after it.
        for rename in renames {
            ids.rename(&rename);
            let action = format!("RENAME COLUMN {} TO {}", identifier(&rename.from), identifier(&rename.to));
            self.alter(format!("{action}, MODIFY COMMENT {}", comment_with(Some(&ids)))).await?;
        }
        for Column { name, data_type, .. } in &columns {
            let Some((alias, _)) = missing_aliases.iter().find(|(_, key)| *key == name) else { continue };
            let action = format!("ADD COLUMN {} {data_type} ALIAS {}", identifier(alias), identifier(name));
            self.alter(format!("{action} COMMENT {}", literal(ALIAS_COMMENT))).await?;
        }

        ids.add(&wanted);
        if ids != stored {
            self.alter(format!("MODIFY COMMENT {}", comment_with(Some(&ids)))).await?;
        }
        Ok(Some(ids))
    }

    /// Returns those of `wanted` that the table lacks.
    async fn drop_other_aliases(
        &self,
        found: Vec<Column>,
        mut wanted: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, TargetError> {
        for Column { name, default_expression, .. } in found {
            if wanted.get(&name).is_some_and(|key| default_expression == *key || default_expression == identifier(key))
            {
                wanted.remove(&name);
            } else {
                self.alter(format!("DROP COLUMN {}", identifier(&name))).await?;
            }
        }
        Ok(wanted)
    }

    fn key_is_fixed(&self) -> TargetError {
        TargetError::Invalid(format!(
            "another column of the input has taken the name of a key column, which ClickHouse cannot rename; rename the table \
             {} so that the sink creates a new one",
            self.quoted()
        ))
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

/// The comment of a table that a sink has created, as a literal.
fn comment_with(ids: Option<&ColumnIds>) -> String {
    literal(&ids.map_or_else(|| CREATED_BY_SINK.to_owned(), |ids| format!("{CREATED_BY_SINK} {}", ids.encode())))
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
