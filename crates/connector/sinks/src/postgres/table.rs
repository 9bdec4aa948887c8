//! Finds or creates the table, adds missing columns, and checks its types. Only what is missing needs the right to create it.

use daybook_sink_target::{SinkMode, TargetError, TargetSpec, check_owner};
use daybook_value::{type_modifier, type_of_field};
use serde_json::json;

use super::connection::{Connection, field};

/// PostgreSQL truncates longer names.
const NAME_BYTES_MAX: usize = 63;

/// The parts of a name, and the schema in which it is found or would be created.
const RESOLVE: &str = "SELECT parse_ident($1),
    coalesce((SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)), current_schema())::text";

/// For each column of the view: its name, its type, its type in the table, and whether the two hold the same kind of value.
const COLUMNS: &str = "SELECT v.name, format_type(v.type, v.modifier), format_type(atttypid, atttypmod),
        ours.typcategory = theirs.typcategory OR 'S' IN (ours.typcategory, theirs.typcategory)
    FROM json_to_recordset($2::json) v(ordinal int, name text, type oid, modifier int)
    JOIN pg_type ours ON ours.oid = v.type
    LEFT JOIN pg_attribute ON attrelid = to_regclass($1) AND attname = v.name AND attnum > 0
    LEFT JOIN pg_type theirs ON theirs.oid = atttypid ORDER BY v.ordinal";

const REQUIRED_COLUMNS: &str = "SELECT attname::text FROM pg_attribute
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND attnotnull AND NOT atthasdef AND attidentity = ''";

/// The columns of each index that is unique also for NULL. The flag exists since version 15.
const INDEXES_FOR_NULL: &str = "SELECT ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey))
    FROM pg_index i WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
    AND to_jsonb(i) ->> 'indnullsnotdistinct' = 'true'";

/// Changes if the table `$1` is dropped or truncated, or gets other types or indexes.
pub(super) const SHAPE: &str = "concat(to_regclass($1)::oid, ' ', pg_relation_filenode(to_regclass($1)),
    ARRAY(SELECT (attname, atttypid, atttypmod) FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum),
    ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid ORDER BY 1))";

pub(super) struct Table {
    /// Without the schema and quotes.
    pub name: String,
    pub qualified: String,
    /// The table `daybook_sinks` of the same schema.
    pub positions: String,
    /// In the order of the view.
    pub columns: Vec<Column>,
    pub allows_null_keys: bool,
    /// The value of [`SHAPE`].
    pub shape: String,
}

pub(super) struct Column {
    pub quoted: String,
    pub view_type: String,
    pub table_type: String,
}

impl Table {
    /// Must run in a transaction.
    pub async fn prepare(connection: &Connection, spec: &TargetSpec) -> Result<Self, TargetError> {
        let mut table = Self::resolve(connection, spec).await?;
        table.prepare_positions(connection).await?;
        let mut missing = table.read_columns(connection, spec).await?;
        let Self { name, qualified, positions, .. } = &table;

        if !exists(connection, qualified).await? {
            if spec.mode == SinkMode::Upsert && !spec.key.is_empty() {
                missing.push(format!("PRIMARY KEY ({})", table.key(spec)));
            }
            connection.run(&format!("CREATE TABLE {qualified} ({})", missing.join(", "))).await?;
            let reset = format!("UPDATE {positions} SET sink = $2, position = '' WHERE table_name = $1");
            connection.query(&reset, &[name, &spec.owner()]).await?;
            return table.with_constraints(connection, spec).await;
        }

        let owners = connection.query(&format!("SELECT sink FROM {positions} WHERE table_name = $1"), &[name]).await?;
        let owner: Option<String> = owners.first().map(|row| field(row, 0)).transpose()?;
        check_owner(spec, &format!("the table {qualified}"), owner.as_deref(), table.has_rows(connection)).await?;

        for column in &missing {
            let add = format!("ALTER TABLE {qualified} ADD COLUMN IF NOT EXISTS {column}");
            connection.run(&add).await.map_err(|error| ask_owner(error, &add))?;
        }

        // If the column was dropped from the table, the view is unchanged, and nothing else would cause a load.
        if spec.mode == SinkMode::Upsert && !missing.is_empty() {
            connection.query(&format!("UPDATE {positions} SET position = '' WHERE table_name = $1"), &[name]).await?;
        }
        table.with_constraints(connection, spec).await
    }

    /// The columns of the sink's key, as a list in SQL.
    pub fn key(&self, spec: &TargetSpec) -> String {
        Vec::from_iter(spec.key.iter().map(|at| self.columns[*at].quoted.as_str())).join(", ")
    }

    pub async fn has_rows(&self, connection: &Connection) -> Result<bool, TargetError> {
        Ok(!connection.query(&format!("SELECT 1 FROM {} LIMIT 1", self.qualified), &[]).await?.is_empty())
    }

    async fn resolve(connection: &Connection, spec: &TargetSpec) -> Result<Self, TargetError> {
        let given = spec.options.get("table").map_or_else(|| quoted(&spec.name), |name| Ok(name.to_owned()))?;
        let found = connection.one(RESOLVE, &[&given]).await?;
        let (mut parts, default): (Vec<String>, Option<String>) = (field(&found, 0)?, field(&found, 1)?);
        let (Some(name), Some(schema)) = (parts.pop(), parts.pop().or(default)) else {
            return Err(TargetError::Invalid(format!("the user has no schema for {given}; write SCHEMA.TABLE")));
        };

        let schema = quoted(&schema)?;
        if field(&connection.one("SELECT to_regnamespace($1) IS NULL", &[&schema]).await?, 0)? {
            return Err(TargetError::Invalid(format!(
                "the schema {schema} does not exist in PostgreSQL; create it, or correct the option table"
            )));
        }

        let (qualified, positions) = (format!("{schema}.{}", quoted(&name)?), format!("{schema}.daybook_sinks"));
        Ok(Self { name, qualified, positions, columns: Vec::new(), allows_null_keys: false, shape: String::new() })
    }

    async fn prepare_positions(&self, connection: &Connection) -> Result<(), TargetError> {
        let positions = &self.positions;
        if !exists(connection, positions).await? {
            // IF NOT EXISTS alone fails if two sinks are created at once.
            connection.query("SELECT pg_advisory_xact_lock(hashtext($1))", &[positions]).await?;
            let columns =
                "table_name text PRIMARY KEY, sink text NOT NULL, epoch bigint NOT NULL, position text NOT NULL";
            let create = format!("CREATE TABLE IF NOT EXISTS {positions} ({columns})");
            connection.run(&create).await.map_err(|error| ask_owner(error, &create))?;
        }

        let upsert = format!("INSERT INTO {positions} DEFAULT VALUES ON CONFLICT (table_name) DO UPDATE SET epoch = 0");
        let user: String = field(&connection.one("SELECT quote_ident(current_user)", &[]).await?, 0)?;
        let grant = format!("GRANT SELECT, INSERT, UPDATE ON {positions} TO {user}");
        connection.run(&format!("EXPLAIN {upsert}")).await.map_err(|error| ask_owner(error, &grant))
    }

    /// Returns the definitions of the columns that the table lacks.
    async fn read_columns(&mut self, connection: &Connection, spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
        let wanted = serde_json::Value::from_iter(spec.schema.fields().iter().enumerate().map(|(ordinal, column)| {
            let (oid, modifier) = (type_of_field(column).oid(), type_modifier(column.data_type()));
            json!({"ordinal": ordinal, "name": column.name(), "type": oid, "modifier": modifier})
        }));
        let found = connection.query(COLUMNS, &[&self.qualified, &wanted.to_string()]).await?;
        if found.len() != spec.schema.fields().len() {
            return Err(TargetError::invalid("the server lacks a type of the view; cast that column to text"));
        }

        let mut missing = Vec::new();
        for row in found {
            let (quoted, view_type): (_, String) = (quoted(&field::<String>(&row, 0)?)?, field(&row, 1)?);
            let table_type = field::<Option<String>>(&row, 2)?.unwrap_or_else(|| {
                missing.push(format!("{quoted} {view_type}"));
                view_type.clone()
            });

            if field::<Option<bool>>(&row, 3)? == Some(false) {
                return Err(TargetError::Invalid(format!(
                    "the column {quoted} has the type {view_type}, but {table_type} in {}; change one of them",
                    self.qualified
                )));
            }
            self.columns.push(Column { quoted, view_type, table_type });
        }
        Ok(missing)
    }

    async fn with_constraints(mut self, connection: &Connection, spec: &TargetSpec) -> Result<Self, TargetError> {
        for row in connection.query(REQUIRED_COLUMNS, &[&self.qualified]).await? {
            let name: String = field(&row, 0)?;
            if spec.schema.index_of(&name).is_err() {
                return Err(TargetError::Invalid(format!(
                    "the column {name} of {} is NOT NULL, but the sink has no such column; give it a default",
                    self.qualified
                )));
            }
        }

        for row in connection.query(INDEXES_FOR_NULL, &[&self.qualified]).await? {
            let indexed: Vec<String> = field(&row, 0)?;
            let has_key = spec.key.iter().all(|at| indexed.contains(spec.schema.field(*at).name()));
            self.allows_null_keys |= has_key && indexed.len() == spec.key.len();
        }

        self.shape = field(&connection.one(&format!("SELECT {SHAPE}"), &[&self.qualified]).await?, 0)?;
        Ok(self)
    }
}

async fn exists(connection: &Connection, table: &str) -> Result<bool, TargetError> {
    field(&connection.one("SELECT to_regclass($1) IS NOT NULL", &[table]).await?, 0)
}

fn ask_owner(error: TargetError, statement: &str) -> TargetError {
    match error {
        TargetError::Invalid(text) => TargetError::Invalid(format!("{text}; ask the owner to run: {statement}")),
        other => other,
    }
}

fn quoted(name: &str) -> Result<String, TargetError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(TargetError::Invalid(format!("the name {name} has more than {NAME_BYTES_MAX} bytes; shorten it")));
    }
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}
