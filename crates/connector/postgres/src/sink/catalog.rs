//! Reads how the tables that a PostgreSQL sink writes are defined in the target: their columns, unique indexes, foreign
//! keys, triggers and rules.
//!
//! The sink chooses its statements from these definitions when it connects. One query reads any number of tables.
//! [`SHAPE`] is a short summary of a definition, with which each transaction checks that the table has not been altered
//! or truncated since.

use std::collections::BTreeSet;

use daybook_connector_api::sink::TargetError;
use serde::Deserialize;

use super::connection::{Connection, field};
use super::constraints::Enforcement;
use super::names::TableName;
use super::types::ColumnType;

/// Changes if the table `c.oid` is dropped or truncated, or gets other columns, unique indexes, rules or triggers. Foreign
/// keys are triggers too.
pub(super) const SHAPE: &str = "concat(c.oid::oid, ' ', pg_relation_filenode(c.oid),
    ARRAY(SELECT (attname, atttypid, atttypmod, attnotnull, attgenerated) FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
    ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion) AND indisvalid ORDER BY 1),
    ARRAY(SELECT (oid, ev_enabled) FROM pg_rewrite WHERE ev_class = c.oid ORDER BY oid),
    ARRAY(SELECT (oid, tgenabled) FROM pg_trigger
        WHERE tgrelid = ANY (c.oid::oid || ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = c.oid)) ORDER BY oid))";

const COLUMNS: &str = "SELECT attname AS name, attnotnull AS is_required, attgenerated <> '' AS is_generated,
        atthasdef OR attidentity <> '' AS has_default, attidentity = 'a' AS refuses_updates,
        json_build_object('name', format_type(atttypid, atttypmod), 'category', typcategory) AS column_type,
        CASE WHEN atttypid IN ('bpchar'::regtype, 'varchar'::regtype) AND atttypmod > 4 AND getdatabaseencoding() = 'UTF8'
            THEN atttypmod - 4 END AS characters_max,
        (SELECT oid::regcollation::text FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic) AS loose_collation
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum";

/// The column `indnullsnotdistinct` exists since version 15. Only `pg_depend` lists the columns of an expression.
const UNIQUE_INDEXES: &str = "SELECT indisprimary AS is_primary, indimmediate AS is_immediate,
        indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL AS is_plain, indrelid <> c.oid AS is_of_partition,
        to_jsonb(i) @> '{\"indnullsnotdistinct\": true}' AS has_equal_nulls,
        (SELECT conname FROM pg_constraint WHERE conrelid = indrelid AND conindid = indexrelid AND contype IN ('p', 'u')) AS constraint,
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = indrelid AND (attnum = ANY (indkey[0:indnkeyatts - 1])
            OR indexprs IS NOT NULL AND attnum IN (SELECT refobjsubid FROM pg_depend
                WHERE classid = 'pg_class'::regclass AND objid = indexrelid AND refobjid = indrelid))) AS columns
    FROM pg_index i WHERE indrelid = ANY (tree) AND (indisunique OR indisexclusion)";

/// `$2` is the state of the triggers that fire in the sink's session, besides those that always fire.
const FOREIGN_KEYS: &str = "SELECT conname AS name, conrelid::regclass::text AS child, confrelid::int8 AS parent,
        conrelid = ANY (tree) AS is_outgoing, confrelid = ANY (tree) AS is_incoming, confdeltype AS on_delete, confupdtype AS on_update,
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey)) AS child_columns,
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = confrelid AND attnum = ANY (confkey)) AS parent_columns
    FROM pg_constraint WHERE contype = 'f'
        AND oid = ANY (ARRAY(SELECT tgconstraint FROM pg_trigger WHERE tgrelid = ANY (tree) AND tgenabled::text IN ('A', $2)))";

/// The bits 4, 8 and 16 of `tgtype` mean INSERT, DELETE and UPDATE.
const TRIGGERS: &str = "SELECT tgname AS name, tgrelid::regclass::text AS table FROM pg_trigger
    WHERE tgrelid = ANY (tree) AND NOT tgisinternal AND tgtype & 28 <> 0 AND tgenabled::text IN ('A', $2)";

const ANCESTORS: &str =
    "WITH RECURSIVE line(id) AS (SELECT c.oid UNION SELECT inhparent FROM line JOIN pg_inherits ON inhrelid = id)
    SELECT id::int8 FROM line WHERE id <> c.oid";

const RULES: &str =
    "SELECT rulename FROM pg_rewrite WHERE ev_class = c.oid AND ev_type <> '1' AND ev_enabled::text IN ('A', $2)";

/// A table as it is in the target. It lists only the foreign keys, triggers and rules that act in the sink's session.
#[derive(Deserialize)]
pub(super) struct Definition {
    pub oid: u32,
    /// The ids of the table and of its partitions.
    pub tree: Vec<u32>,
    /// The ids of the tables from which it inherits, or of which it is a partition.
    pub ancestors: Vec<u32>,
    /// `None` also if the user may not alter the table.
    pub comment: Option<String>,
    /// Whether `COPY` has the same effect as `INSERT`.
    pub accepts_copy: bool,
    /// Whether it has any trigger, rule, foreign key or deferrable constraint, active or not.
    pub has_triggers: bool,
    /// The value of [`SHAPE`].
    pub shape: String,
    pub columns: Vec<StoredColumn>,
    pub unique_indexes: Vec<UniqueIndex>,
    pub foreign_keys: Vec<ForeignKey>,
    pub triggers: Vec<Trigger>,
    pub rules: Vec<String>,
}

#[derive(Clone, Deserialize)]
pub(super) struct StoredColumn {
    pub name: String,
    pub column_type: ColumnType,
    pub is_required: bool,
    pub is_generated: bool,
    pub has_default: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`.
    pub refuses_updates: bool,
    /// The `n` of `char(n)` or `varchar(n)`.
    pub characters_max: Option<usize>,
    /// Its collation, if that takes different texts as equal.
    pub loose_collation: Option<String>,
}

/// A unique index or an exclusion constraint.
#[derive(Deserialize)]
pub(super) struct UniqueIndex {
    pub columns: BTreeSet<String>,
    pub constraint: Option<String>,
    pub is_primary: bool,
    /// Whether it is a valid unique index without an expression or a condition.
    pub is_plain: bool,
    pub is_immediate: bool,
    pub is_of_partition: bool,
    pub has_equal_nulls: bool,
}

#[derive(Deserialize)]
pub(super) struct ForeignKey {
    pub name: String,
    pub child: String,
    pub parent: u32,
    /// Whether this table is the child.
    pub is_outgoing: bool,
    /// Whether this table is the parent.
    pub is_incoming: bool,
    pub on_delete: Action,
    pub on_update: Action,
    pub child_columns: BTreeSet<String>,
    pub parent_columns: BTreeSet<String>,
}

/// What a foreign key does to the children of a changed row.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Action {
    #[serde(rename = "a")]
    None,
    #[serde(rename = "r")]
    Restrict,
    #[serde(rename = "c")]
    Cascade,
    /// `SET NULL` or `SET DEFAULT`.
    #[serde(rename = "n", alias = "d")]
    Set,
}

#[derive(Deserialize)]
pub(super) struct Trigger {
    pub name: String,
    pub table: String,
}

impl Definition {
    /// Reads the definitions of the tables from PostgreSQL's catalog. Returns `None` for each table that does not
    /// exist.
    pub async fn read_all(
        connection: &Connection,
        names: &[TableName],
        enforcement: Enforcement,
    ) -> Result<Vec<Option<Self>>, TargetError> {
        let objects = |query: &str| format!("ARRAY(SELECT to_json(item) FROM ({query}) item)");
        let query = format!(
            "SELECT (SELECT json_build_object('oid', c.oid::int8, 'tree', tree::int8[], 'shape', {SHAPE},
                    'ancestors', ARRAY({ANCESTORS}),
                    'comment', CASE WHEN pg_has_role(relowner, 'USAGE') THEN obj_description(c.oid, 'pg_class') END,
                    'accepts_copy', relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity,
                    'has_triggers', relhasrules OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (tree)),
                    'columns', {}, 'unique_indexes', {}, 'foreign_keys', {}, 'triggers', {}, 'rules', ARRAY({RULES}))::text
                FROM pg_class c, LATERAL (SELECT array_agg(relid) AS tree
                    FROM (SELECT relid::oid FROM pg_partition_tree(c.oid) UNION SELECT c.oid) parts) family
                WHERE c.oid = (SELECT to_regclass(given.name)))
            FROM json_array_elements_text($1::json) WITH ORDINALITY given(name, ordinal) ORDER BY ordinal",
            objects(COLUMNS),
            objects(UNIQUE_INDEXES),
            objects(FOREIGN_KEYS),
            objects(TRIGGERS),
        );

        let given = serde_json::Value::from_iter(names.iter().map(TableName::to_string)).to_string();
        let firing = if enforcement.is_replica { "R" } else { "O" };
        let mut definitions = Vec::new();
        for row in connection.query(&query, &[&given, firing]).await? {
            let text: Option<String> = field(&row, 0)?;
            definitions.push(text.map(|text| serde_json::from_str(&text)).transpose().map_err(TargetError::invalid)?);
        }

        if definitions.len() != names.len() {
            return Err(TargetError::invalid("PostgreSQL has not described every table"));
        }
        Ok(definitions)
    }

    pub fn column(&self, name: &str) -> Option<&StoredColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The indexes that make exactly these columns unique in the whole table.
    pub fn indexes_on(&self, columns: &BTreeSet<String>) -> Vec<&UniqueIndex> {
        let plain = self.unique_indexes.iter().filter(|index| index.is_plain && !index.is_of_partition);
        plain.filter(|index| index.columns == *columns).collect()
    }
}
