//! Creates the tables of a PostgreSQL sink, and alters them when their inputs change.
//!
//! A sink writes the rows of a view or a table, its *input*, to a table in PostgreSQL. If the input gets other columns,
//! that table must follow. A table that a sink has created has a [`Mark`] in its comment, with the key and a permanent
//! id for each column. Such a table follows the renames, types, key and NOT NULL constraints of its input. A table that
//! a user has created only gets missing columns.
//!
//! Suppose that the column with the id 2 was `cost text`, and is now `price integer`. The id shows that it was renamed,
//! and is not new. If an old row has `'n/a'`, the column stays `text` for now, because a migration never changes or
//! removes a value. A sink of *upserts*, which keeps one row for each key, then *loads* the table: it sends all rows
//! again. After that, the migration runs a second time and converts the column. A sink that only appends rows never
//! sends them again, so it cannot repair a table in this way.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_api::sink::{ColumnIds, ColumnRename, SinkMode, TargetError, TargetSpec};
use serde::{Deserialize, Serialize};

use super::catalog::{Definition, StoredColumn};
use super::connection::{Connection, MIGRATION_TIMEOUT, ask_owner, field};
use super::names::{TableName, list, literal, quoted};
use super::positions;
use super::types::{ColumnType, InputColumn};

/// Begins the comment of a table that a sink has created. The JSON of a [`Mark`] follows.
pub(crate) const MARK: &str = "Managed by a Daybook sink: ";

const MARKED_TABLES: &str = "SELECT nspname::text, relname::text, description, c.oid
    FROM pg_description JOIN pg_class c ON c.oid = objoid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE classoid = 'pg_class'::regclass AND objsubid = 0 AND starts_with(description, $1) AND pg_has_role(relowner, 'USAGE')";

/// What a table was last migrated for (docs/formats/sinks.md).
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    sink: String,
    input_id: String,
    input_name: Option<String>,
    key: BTreeSet<String>,
    pub columns: Option<ColumnIds>,
}

/// One table and its input. The connection is in a transaction.
pub(super) struct Migration<'a> {
    pub connection: &'a Connection,
    pub spec: &'a TargetSpec,
    pub name: &'a TableName,
    pub columns: &'a [InputColumn],
    /// Whether the server has `NULLS NOT DISTINCT`.
    pub has_equal_nulls: bool,
}

struct Rename<'a> {
    old: TableName,
    /// Tables can exchange their names, so each has this one in between.
    interim: String,
    new: &'a TableName,
    /// Whether a table with the new name exists.
    is_taken: bool,
}

/// Renames the tables that the sink has created for inputs that now have other names.
pub(super) async fn rename_tables(
    connection: &Connection,
    specs: &[TargetSpec],
    names: &[TableName],
) -> Result<(), TargetError> {
    let mut renames = find_renames(connection, specs, names).await?;

    // If a table that stays has the new name, the sink loads that table instead.
    let is_blocked =
        |rename: &Rename, all: &[Rename]| rename.is_taken && all.iter().all(|other| other.old != *rename.new);
    while let Some(at) = renames.iter().position(|rename| is_blocked(rename, &renames)) {
        renames.swap_remove(at);
    }

    let mut last_steps = Vec::new();
    for Rename { old, interim, new, .. } in &renames {
        let renamed = TableName { schema: old.schema.clone(), table: interim.clone() };
        let moved = TableName { schema: new.schema.clone(), table: interim.clone() };
        connection.run(&format!("ALTER TABLE {old} RENAME TO {interim}")).await?;
        connection.run(&format!("ALTER TABLE {renamed} SET SCHEMA {}", quoted(&new.schema))).await?;
        connection.run(&positions::rename(old, &moved)).await?;

        last_steps.push(format!("ALTER TABLE {moved} RENAME TO {}", quoted(&new.table)));
        last_steps.push(positions::rename(&moved, new));
    }
    connection.run(&last_steps.join(";")).await
}

async fn find_renames<'a>(
    connection: &Connection,
    specs: &[TargetSpec],
    names: &'a [TableName],
) -> Result<Vec<Rename<'a>>, TargetError> {
    let mut inputs = BTreeMap::new();
    for (spec, name) in specs.iter().zip(names) {
        if spec.table.name.is_some() && !spec.table.id.is_empty() {
            inputs.insert(spec.table.id.clone(), (Mark::of(spec), name));
        }
    }

    let mut renames = BTreeMap::new();
    for row in connection.query(MARKED_TABLES, &[MARK]).await? {
        let Some(mark) = Mark::parse(&field::<String>(&row, 2)?) else { continue };
        let Some((wanted, new)) = inputs.get(&mark.input_id) else { continue };
        let old = TableName { schema: field(&row, 0)?, table: field(&row, 1)? };

        let is_renamed = mark.input_name.is_some() && mark.input_name != wanted.input_name;
        if mark.sink == wanted.sink && is_renamed && old != **new {
            let interim = format!("daybook_renamed_{}", field::<u32>(&row, 3)?);
            let is_taken = new.exists(connection).await?;
            renames.insert(mark.input_id, Rename { old, interim, new, is_taken });
        }
    }
    Ok(renames.into_values().collect())
}

impl Migration<'_> {
    pub async fn create(&self) -> Result<(), TargetError> {
        let columns = self.columns.iter().map(|column| {
            let constraint = if column.is_required { " NOT NULL" } else { "" };
            format!("{} {}{constraint}", quoted(&column.name), column.wanted_type.name)
        });
        let mut statements = vec![
            format!("CREATE TABLE {} ({})", self.name, list(columns.chain(self.key_constraint()))),
            self.comment(&Mark::of(self.spec)),
            positions::set(self.name, "sink", &self.spec.owner()),
            positions::set(self.name, "position", ""),
        ];

        // Without an identity, PostgreSQL refuses updates of a table that a publication includes.
        if self.spec.mode == SinkMode::Upsert && !self.wants_primary_key() {
            statements.push(format!("ALTER TABLE {} REPLICA IDENTITY FULL", self.name));
        }
        self.connection.run(&statements.join(";")).await
    }

    /// Alters the table to match its input. A table that no sink has created only gets missing columns. Returns false
    /// if the old rows have prevented a part of the migration.
    pub async fn migrate(&self, mut found: Definition) -> Result<bool, TargetError> {
        let Some(mark) = Mark::on(&found) else {
            return self.add_columns(&found, &BTreeSet::new()).await.map(|()| true);
        };

        let mut old_key = mark.key.clone();
        let columns = self.rename_columns(mark.columns.clone().unwrap_or_default(), &mut found, &mut old_key).await?;
        let added = columns.as_ref().zip(mark.columns.as_ref()).map(|(new, old)| new.added_since(old));
        self.add_columns(&found, &added.unwrap_or_default()).await?;
        let has_key = self.drop_other_key(&found, &old_key).await?;

        let mut is_complete = self.follow_nullability(&found).await?;
        for column in self.columns {
            if let Some(stored) = found.column(&column.name) {
                is_complete &= self.follow_type(column, stored).await?;
            }
        }
        if !has_key {
            is_complete &= self.add_key(found.oid).await?;
        }

        let new_mark = Mark { columns, ..Mark::of(self.spec) };
        if mark != new_mark {
            self.connection.run(&self.comment(&new_mark)).await?;
        }
        if self.spec.table.name.is_some() && mark.input_id != self.spec.table.id {
            self.request_load().await?;
        }
        Ok(is_complete)
    }

    /// Renames the columns whose `stored` ids have other names in the input, and makes the same changes in `found` and
    /// `old_key`. Returns the ids that the table has once missing columns are added.
    async fn rename_columns(
        &self,
        stored: ColumnIds,
        found: &mut Definition,
        old_key: &mut BTreeSet<String>,
    ) -> Result<Option<ColumnIds>, TargetError> {
        let Some(wanted) = ColumnIds::of(self.spec) else { return Ok(None) };
        let existing = found.columns.iter().map(|column| column.name.clone()).collect();
        let mut ids = stored.checked(&existing, &wanted);

        for rename in ids.renames_to(&wanted, &existing) {
            let ColumnRename { from, to } = &rename;
            self.alter(&format!("RENAME {} TO {}", quoted(from), quoted(to))).await?;
            ids.rename(&rename);

            for stored in found.columns.iter_mut().filter(|stored| stored.name == *from) {
                stored.name.clone_from(to);
            }
            for names in found.unique_indexes.iter_mut().map(|index| &mut index.columns).chain([&mut *old_key]) {
                if names.remove(from) {
                    names.insert(to.clone());
                }
            }
        }
        ids.add(&wanted);
        Ok(Some(ids))
    }

    /// Adds the columns that the table lacks, and requests a load if its rows need values for them.
    ///
    /// `added` has the columns that the input has gained. If another one is missing, a user has dropped it from the
    /// table. The input is then unchanged, and nothing else would cause a load.
    async fn add_columns(&self, found: &Definition, added: &BTreeSet<String>) -> Result<(), TargetError> {
        for column in self.columns {
            let is_added = added.contains(&column.name) && self.spec.mode == SinkMode::Upsert;
            let needs_load = match found.column(&column.name) {
                // A user has created it, so its values are unknown.
                Some(_) => is_added,
                None if is_added && self.try_add_with_older_value(column).await? => false,
                None => self.alter(&add_column(column)).await.map(|()| true)?,
            };
            if needs_load {
                self.request_load().await?;
            }
        }
        Ok(())
    }

    /// Adds a column without a load. `older_value` is its value in the rows of the input from before it was added. As a
    /// constant default, PostgreSQL gives it to the existing rows without writing them. Returns false if the value does
    /// not fit the type.
    async fn try_add_with_older_value(&self, column: &InputColumn) -> Result<bool, TargetError> {
        // A domain can have a default of its own.
        let value = column.older_value.as_deref().map_or_else(|| "NULL".to_owned(), literal);
        let constraint = if column.is_required && column.older_value.is_some() { " NOT NULL" } else { "" };
        let is_added = self.try_alter(&format!("{} DEFAULT {value}{constraint}", add_column(column))).await?;
        if is_added {
            self.alter(&format!("ALTER {} DROP DEFAULT", quoted(&column.name))).await?;
        }
        Ok(is_added)
    }

    /// Drops the constraint of the earlier key unless it still fits. Returns whether the table has a fitting one.
    async fn drop_other_key(&self, found: &Definition, old_key: &BTreeSet<String>) -> Result<bool, TargetError> {
        let key = Mark::of(self.spec).key;
        let mut fitting = found.indexes_on(&key).len();
        for index in found.indexes_on(old_key) {
            let forbids_null = index.is_primary && !self.wants_primary_key();
            let Some(constraint) = index.constraint.as_ref().filter(|_| key != *old_key || forbids_null) else {
                continue;
            };

            self.alter(&format!("DROP CONSTRAINT {}, REPLICA IDENTITY FULL", quoted(constraint))).await?;
            fitting -= usize::from(key == *old_key);
        }
        Ok(fitting > 0)
    }

    /// Adds the constraint of the key. If the old rows prevent that, it returns false, and creates a plain index
    /// instead, so that the load can still find rows by their keys.
    async fn add_key(&self, oid: u32) -> Result<bool, TargetError> {
        let Some(constraint) = self.key_constraint() else { return Ok(true) };
        let index = TableName { schema: self.name.schema.clone(), table: format!("daybook_key_{oid}") };
        if self.try_alter(&format!("ADD {constraint}")).await? {
            return self.connection.run(&format!("DROP INDEX IF EXISTS {index}")).await.map(|()| true);
        }

        let create = format!("CREATE INDEX IF NOT EXISTS {} ON {} ({})", index.table, self.name, self.key_list());
        self.connection.define(&create).await.map(|()| false)
    }

    /// Drops NOT NULL where new rows can lack a value, and sets it where the input has it. Returns false if an old row
    /// prevents that.
    async fn follow_nullability(&self, found: &Definition) -> Result<bool, TargetError> {
        for stored in &found.columns {
            let gets_value = self.input(&stored.name).map_or(stored.has_default, |column| column.is_required);
            if stored.is_required && !gets_value {
                self.alter(&format!("ALTER {} DROP NOT NULL", quoted(&stored.name))).await?;
            }
        }

        // A sink that appends never gets NOT NULL here, because no load fills a new column in its earlier rows.
        let mut is_complete = true;
        for column in self.columns {
            let is_required = found.column(&column.name).is_some_and(|stored| stored.is_required);
            if column.is_required && !is_required && self.spec.mode == SinkMode::Upsert {
                is_complete &= self.try_alter(&format!("ALTER {} SET NOT NULL", quoted(&column.name))).await?;
            }
        }
        Ok(is_complete)
    }

    /// Gives the column the first of these types that keeps its old values: the one that the sink would choose for a
    /// new table (`wanted_type`), and that of its values in Daybook (`own_type`). Failing that, upserts use `text`, and
    /// appends keep the present type. Returns whether the column has the wanted type.
    async fn follow_type(&self, column: &InputColumn, stored: &StoredColumn) -> Result<bool, TargetError> {
        let text = ColumnType::text();
        let last_choice = if self.spec.mode == SinkMode::Upsert { &text } else { &stored.column_type };
        for candidate in [&column.wanted_type, &column.own_type, last_choice] {
            if *candidate == stored.column_type || self.try_convert(stored, candidate).await? {
                return Ok(*candidate == column.wanted_type);
            }
        }
        Ok(false)
    }

    /// Changes the type of a column, if every value survives a conversion to `new` and back. Returns whether it did.
    async fn try_convert(&self, stored: &StoredColumn, new: &ColumnType) -> Result<bool, TargetError> {
        let column = quoted(&stored.name);
        let old = &stored.column_type;
        let are_numbers = old.is_number() && new.is_number();

        // A direct cast lets PostgreSQL widen a column without rewriting the table.
        let is_direct = are_numbers || old.is_string();
        let converted = format!("{column}{}::{}", if is_direct { "" } else { "::text" }, new.name);
        let differs = match are_numbers {
            true => format!("{converted}::{} <> {column}", old.name),
            false => format!("concat(concat({converted})::{}) <> concat({column})", old.name),
        };

        let query =
            format!("SELECT 1 FROM {} WHERE CASE WHEN {column} IS NOT NULL THEN {differs} END LIMIT 1", self.name);
        let changed = self.connection.attempt(self.connection.client.query_typed(&query, &[])).await?;
        let keeps_values = changed.is_ok_and(|rows| rows.is_empty());
        Ok(keeps_values && self.try_alter(&format!("ALTER {column} TYPE {} USING {converted}", new.name)).await?)
    }

    /// Makes a sink of upserts send all rows again, by emptying the position that `daybook_sinks` has for the table.
    async fn request_load(&self) -> Result<(), TargetError> {
        match self.spec.mode {
            SinkMode::Upsert => self.connection.run(&positions::set(self.name, "position", "")).await,
            SinkMode::Append => Ok(()),
        }
    }

    async fn alter(&self, action: &str) -> Result<(), TargetError> {
        self.connection.define(&format!("ALTER TABLE {} {action}", self.name)).await
    }

    /// Returns false if a row prevents it.
    async fn try_alter(&self, action: &str) -> Result<bool, TargetError> {
        let statement = format!("ALTER TABLE {} {action}", self.name);
        let tried =
            self.connection.attempt_within(MIGRATION_TIMEOUT, self.connection.client.batch_execute(&statement)).await;
        Ok(tried.map_err(|error| ask_owner(error, &statement))?.is_ok())
    }

    fn input(&self, name: &str) -> Option<&InputColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    fn key_constraint(&self) -> Option<String> {
        let unique = if self.has_equal_nulls { "UNIQUE NULLS NOT DISTINCT" } else { "UNIQUE" };
        let kind = if self.wants_primary_key() { "PRIMARY KEY" } else { unique };
        (!unique_key(self.spec).is_empty()).then(|| format!("{kind} ({})", self.key_list()))
    }

    fn key_list(&self) -> String {
        list(self.spec.key.iter().map(|at| quoted(&self.columns[*at].name)))
    }

    fn wants_primary_key(&self) -> bool {
        let key = unique_key(self.spec);
        !key.is_empty() && key.iter().all(|at| self.columns[*at].is_required)
    }

    fn comment(&self, mark: &Mark) -> String {
        let mark = serde_json::to_string(mark).expect("plain values become JSON");
        format!("COMMENT ON TABLE {} IS {}", self.name, literal(&format!("{MARK}{mark}")))
    }
}

impl Mark {
    /// `None` unless a sink has created the table, and may alter it.
    pub fn on(table: &Definition) -> Option<Self> {
        Self::parse(table.comment.as_deref()?)
    }

    fn of(spec: &TargetSpec) -> Self {
        Self {
            sink: spec.owner(),
            input_id: spec.table.id.clone(),
            input_name: spec.table.name.as_ref().map(ToString::to_string),
            key: unique_key(spec).iter().map(|at| spec.schema.field(*at).name().clone()).collect(),
            columns: ColumnIds::of(spec),
        }
    }

    fn parse(comment: &str) -> Option<Self> {
        serde_json::from_str(comment.strip_prefix(MARK)?).ok()
    }
}

/// The owner that the comment of a table names, if a sink has created the table.
pub(crate) fn owner_in_comment(comment: &str) -> Option<String> {
    Mark::parse(comment).map(|mark| mark.sink)
}

fn add_column(column: &InputColumn) -> String {
    format!("ADD COLUMN IF NOT EXISTS {} {}", quoted(&column.name), column.wanted_type.name)
}

/// The columns that need a unique index. Appends have none, and neither has a *multiset*, an input without a key.
fn unique_key(spec: &TargetSpec) -> &[usize] {
    if spec.mode == SinkMode::Upsert && !spec.is_multiset { &spec.key } else { &[] }
}
