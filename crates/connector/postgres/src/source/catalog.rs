//! Reads the definitions of tables from the catalog of the PostgreSQL database that a source captures.
//!
//! Besides columns and keys, the source needs facts that reveal what the change stream omits. For example, a table gets
//! a new file when it is rewritten, and a column's row in the catalog changes when it is altered. These queries lock no
//! table of the application, so they neither wait for a migration nor delay one.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_statements::source::{TableName, TableOutline};
use serde::{Deserialize, Serialize};

use crate::source::CaptureError;
use crate::source::collation::LOCALE_OF_ATTRIBUTE;
use crate::source::connection::Connection;
use crate::source::error::ServerError;
use crate::source::generated_columns::{self, GeneratedDefinition};
use crate::source::inheritance::{CatalogChild, read_children};
use crate::source::locks;
use crate::source::transaction_visibility::Snapshot;
use crate::source::unique_key::{key_constraint, of_unique_index};

/// The first version that refuses updates if a replica identity has a generated column.
const CHECKS_GENERATED_SINCE: i32 = 18;

/// The replica identity: which columns of the old row a change contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    /// The primary key, if there is one.
    Default,
    /// All.
    Full,
    /// Those of an index.
    Index,
    Nothing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogTable {
    pub oid: u32,
    pub name: TableName,
    pub is_partitioned: bool,
    pub identity: Identity,
    /// As the last ANALYZE found; 0 if there was none.
    pub rows_about: u64,
    /// Every transaction that the catalog showed has committed before this WAL position.
    pub read_at: u64,
    /// The transaction that last changed its row in `pg_class`.
    pub altered_by: u32,
    /// The number of its file, which changes when it is truncated or rewritten. 0 if it is partitioned.
    pub file: u32,
    /// The oid of its primary key constraint, or else that of the index of `unique_columns`, or 0.
    pub key_constraint: u32,
    /// If it has no primary key, the numbers of the columns of a unique index that can replace one.
    pub unique_columns: Vec<u32>,
    /// False until [`Self::allow_unique_key`] has checked those columns.
    pub allows_unique_key: bool,
    /// All columns that it ever had, in the order of their numbers.
    pub attributes: Vec<Attribute>,
    /// The values of added columns in older rows, by the oid of the table, partition or child, and the column's name.
    pub missing_values: BTreeMap<(u32, String), String>,
    /// The inherited columns that a child also defines itself. They can have values when the parent gets them.
    pub merged_columns: BTreeSet<String>,
    /// The partitions that can hold rows: the number of each one's file, by its oid.
    pub partitions: BTreeMap<u32, u32>,
    /// In table order, without the columns that the user may not select, unless the table then cannot be captured. It has no
    /// generated columns until [`Self::add_generated_columns`] is called.
    pub columns: Vec<CatalogColumn>,
    pub generated: Vec<GeneratedDefinition>,
    pub leaves: Vec<CatalogPartition>,
    /// The tables that inherit from it. If it has any and a key, `columns` and the key include `tableoid`.
    pub children: Vec<CatalogChild>,
    /// A deferrable key is not unique after each change, and the change stream omits a generated column of a key.
    pub has_unusable_key: bool,
    /// Whether PostgreSQL accepts published updates with `REPLICA IDENTITY FULL`.
    pub allows_full_identity: bool,
    /// Whether policies apply to the role of the source.
    pub has_row_security: bool,
    /// The row filter in the user's publication, once that was read.
    pub published_filter: Option<String>,
}

/// A row of `pg_attribute`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Attribute {
    pub number: u32,
    /// Empty if it was dropped.
    pub name: String,
    pub kind: AttributeKind,
    pub type_oid: u32,
    /// The bytes of a value, or a negative number if they vary. A dropped column keeps its length, but not its type.
    pub length: i16,
    /// The transaction that last changed the row.
    pub altered_by: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AttributeKind {
    Plain,
    Generated,
    Dropped,
}

/// A partition that can hold rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogPartition {
    pub oid: u32,
    /// The quoted SQL name.
    pub name: String,
    pub is_logged: bool,
    pub identity: Identity,
    /// The columns of the index that is its replica identity.
    pub key: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogColumn {
    pub name: String,
    pub number: u32,
    pub type_oid: u32,
    /// The enum labels (with their oids) and composite fields (with 0) in the type, at any depth.
    pub type_parts: Vec<(u32, String)>,
    /// -1 if the type has no modifier.
    pub type_modifier: i32,
    /// The declared number of array dimensions, which PostgreSQL does not enforce.
    pub dimensions: u32,
    /// Whether it has a valid NOT NULL constraint.
    pub is_required: bool,
    /// The type name as written in a cast.
    pub type_name: String,
    /// The collation, if it differs from the default of the type.
    pub collation: Option<String>,
    /// Whether its collation takes different texts as equal.
    pub is_nondeterministic: bool,
    /// See [`LOCALE_OF_ATTRIBUTE`].
    pub locale: Option<String>,
    /// The column's position in the primary key and in the replica identity index, starting at 1.
    pub in_primary_key: Option<u32>,
    pub in_identity_index: Option<u32>,
}

impl Identity {
    pub fn from_char(char: u8) -> Self {
        match char {
            b'f' => Self::Full,
            b'i' => Self::Index,
            b'n' => Self::Nothing,
            _ => Self::Default,
        }
    }
}

impl CatalogTable {
    /// The key columns in index order; empty if the table has no key.
    pub fn key(&self) -> Vec<&CatalogColumn> {
        let key_position = |column: &CatalogColumn| match self.identity {
            _ if self.has_unusable_key => None,
            Identity::Index => column.in_identity_index,
            Identity::Full => column.in_primary_key.or_else(|| self.position_in_unique_key(column.number)),
            Identity::Default | Identity::Nothing => column.in_primary_key,
        };
        let mut key: Vec<_> = self.columns.iter().filter(|column| key_position(column).is_some()).collect();
        key.sort_by_key(|column| key_position(column));
        key
    }

    pub fn key_numbers(&self) -> Vec<u32> {
        self.key().iter().map(|column| column.number).collect()
    }

    pub fn column(&self, number: u32) -> Option<&CatalogColumn> {
        self.columns.iter().find(|column| column.number == number)
    }

    /// The number of each file with its rows, by the oid of the table, partition or child.
    pub fn member_files(&self) -> BTreeMap<u32, u32> {
        let children = self.children.iter().map(|child| (child.oid, child.file));
        let mut files = self.partitions.clone();
        files.extend(children.chain([(self.oid, self.file)]).filter(|_| !self.is_partitioned));
        files
    }

    /// The tables that a query of it locks.
    pub fn member_oids(&self) -> Vec<u32> {
        self.member_files().into_keys().chain(self.is_partitioned.then_some(self.oid)).collect()
    }

    /// What [`column_versions`] returns while no column is added, altered or dropped.
    pub fn column_versions(&self) -> String {
        Vec::from_iter(self.attributes.iter().map(|attribute| attribute.altered_by.to_string())).join(",")
    }

    pub fn outline(&self) -> TableOutline {
        let name = |column: &CatalogColumn| column.name.clone();
        TableOutline {
            name: self.name.clone(),
            columns: self.columns.iter().map(name).collect(),
            key: self.key().into_iter().map(name).collect(),
        }
    }
}

/// Follows `SELECT` and the columns about the key.
const TABLES: &str = "c.oid, n.nspname, c.relname, c.relkind, c.relreplident,
       greatest(c.reltuples, 0)::bigint, c.relfilenode, c.xmin,
       (SELECT coalesce(json_agg(json_build_array(a.attnum, CASE WHEN a.attisdropped THEN '' ELSE a.attname END,
                 CASE WHEN a.attisdropped THEN 'Dropped' WHEN a.attgenerated <> '' THEN 'Generated' ELSE 'Plain' END,
                 a.atttypid::int8, a.attlen, a.xmin::text::int8) ORDER BY a.attnum), '[]')
        FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0),
       EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a
                 ON a.attrelid = c.oid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
               WHERE i.indrelid = c.oid AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
                 AND (NOT i.indimmediate OR a.attgenerated <> '')),
       EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated <> ''),
       pg_catalog.row_security_active(c.oid)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND NOT c.relispartition
  AND n.nspname NOT IN ('pg_catalog', 'information_schema')";

/// Follows `SELECT` and the first value of its list.
const COLUMNS: &str = "a.attrelid, a.attname, a.atttypid, pg_catalog.format_type(a.atttypid, a.atttypmod),
       CASE WHEN a.attcollation <> t.typcollation THEN
         (SELECT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(co.collname)
          FROM pg_catalog.pg_collation co JOIN pg_catalog.pg_namespace n ON n.oid = co.collnamespace
          WHERE co.oid = a.attcollation) END,
       (SELECT array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum)
        FROM pg_catalog.pg_index i WHERE i.indrelid = a.attrelid AND i.indisprimary),
       (SELECT array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum)
        FROM pg_catalog.pg_index i WHERE i.indrelid = a.attrelid AND i.indisreplident),
       a.attnum, a.atttypmod, a.attndims,
       (SELECT NOT co.collisdeterministic FROM pg_catalog.pg_collation co WHERE co.oid = a.attcollation),
       a.attnotnull AND (a.attrelid, a.attnum) NOT IN (
         SELECT conrelid, conkey[1] FROM pg_catalog.pg_constraint WHERE contype = 'n' AND NOT convalidated)
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
JOIN pg_catalog.pg_class c ON c.oid = a.attrelid AND c.relkind IN ('r', 'p')
  AND c.relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
WHERE a.attnum > 0 AND NOT a.attisdropped
  AND (pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT') IS NOT FALSE
       OR NOT pg_catalog.has_any_column_privilege(c.oid, 'SELECT')
       OR EXISTS (SELECT FROM pg_catalog.pg_index i
                  WHERE i.indrelid = c.oid AND i.indimmediate AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
                    AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END))";

/// Follows [`with_members`].
const MISSING_VALUES: &str = "SELECT root, a.attrelid, a.attname,
       CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END, a.attrelid <> root AND a.attislocal
FROM member JOIN pg_catalog.pg_attribute a ON a.attrelid = member.oid
WHERE NOT a.attisdropped AND (a.atthasmissing OR (a.attislocal AND a.attinhcount > 0))";

/// Follows [`with_members`].
const LEAVES: &str =
    "SELECT root, c.oid, c.relfilenode, greatest(c.reltuples, 0)::bigint, format('%I.%I', n.nspname, c.relname),
       c.relkind = 'r' AND c.relpersistence = 'p', c.relreplident,
       (SELECT json_agg(a.attname) FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a
          ON a.attrelid = c.oid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
        WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
          AND CASE c.relreplident WHEN 'i' THEN i.indisreplident WHEN 'd' THEN i.indisprimary END)
FROM member JOIN pg_catalog.pg_class c ON c.oid = member.oid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relispartition AND c.relkind IN ('r', 'f') ORDER BY n.nspname, c.relname";

/// The oids of user-defined types start at 16384.
const TYPE_PARTS: &str = "WITH RECURSIVE contains(whole, part) AS (
  SELECT oid, greatest(typelem, typbasetype) FROM pg_catalog.pg_type WHERE greatest(typelem, typbasetype) >= 16384
  UNION ALL SELECT rngtypid, rngsubtype FROM pg_catalog.pg_range
  UNION ALL SELECT c.reltype, a.atttypid FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
            WHERE a.atttypid >= 16384
), used(root, part) AS (
  SELECT atttypid, atttypid FROM pg_catalog.pg_attribute WHERE atttypid >= 16384
  UNION SELECT used.root, contains.part FROM used JOIN contains ON contains.whole = used.part
)
SELECT root, e.oid, e.enumlabel::text FROM used JOIN pg_catalog.pg_enum e ON e.enumtypid = part
UNION ALL
SELECT root, 0::oid, concat_ws(' ', part, a.attnum, a.atttypid)
FROM used JOIN pg_catalog.pg_type t ON t.oid = part JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid
ORDER BY 1, 2, 3";

/// All tables that can be captured, by oid. Partitions belong to their root.
pub(crate) fn tables(connection: &mut Connection) -> Result<BTreeMap<u32, CatalogTable>, CaptureError> {
    read(connection, "")
}

/// The table with this oid, if it exists.
pub(crate) fn table(connection: &mut Connection, oid: u32) -> Result<Option<CatalogTable>, CaptureError> {
    Ok(read(connection, &format!(" = {oid}"))?.remove(&oid))
}

/// Whether those of the tables `oids` that still exist have their `known` files, columns and keys. It is cheap
/// enough for every step.
pub(crate) fn are_unchanged(
    connection: &mut Connection,
    oids: &BTreeSet<u32>,
    known: &BTreeMap<u32, CatalogTable>,
) -> Result<bool, CaptureError> {
    let oids = Vec::from_iter(oids.iter().map(u32::to_string)).join(",");
    let members = with_members(&format!(" AND oid = ANY ('{{{oids}}}'::oid[])"));
    let rows = connection.rows(&format!(
        "{members} SELECT root, concat_ws(' ', sum(file::bigint), (SELECT xmin FROM pg_catalog.pg_class WHERE oid = root),
           {}, {})
         FROM member GROUP BY root",
        key_constraint("root"),
        column_versions("root")
    ))?;
    let is_unchanged = |row: Vec<Option<String>>| {
        let [Some(root), Some(found)] = &row[..] else { return None };
        let table = known.get(&root.parse::<u32>().ok()?)?;
        let files: u64 = table.member_files().into_values().map(u64::from).sum();
        Some(*found == format!("{files} {} {} {}", table.altered_by, table.key_constraint, table.column_versions()))
    };
    Ok(rows.into_iter().all(|row| is_unchanged(row).unwrap_or(true)))
}

/// An SQL expression for the transactions that have last changed the columns of a table.
pub(crate) fn column_versions(oid: impl std::fmt::Display) -> String {
    format!(
        "(SELECT coalesce(string_agg(xmin::text, ',' ORDER BY attnum), '')
          FROM pg_catalog.pg_attribute WHERE attrelid = {oid} AND attnum > 0)"
    )
}

/// Begins a query with `member`: each table that meets the condition as `root`, with itself, its partitions and children.
fn with_members(condition: &str) -> String {
    format!(
        "WITH RECURSIVE member(root, oid, file) AS (
           SELECT oid, oid, relfilenode FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition{condition}
           UNION SELECT member.root, c.oid, c.relfilenode
           FROM member JOIN pg_catalog.pg_inherits i ON i.inhparent = member.oid AND NOT i.inhdetachpending
           JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid AND c.relpersistence <> 't'
         )"
    )
}

/// The tables among `roots` to which a partition with rows was attached after `before`, and not after `now`.
pub(crate) fn with_attached_rows(
    connection: &mut Connection,
    roots: impl Fn(u32) -> bool,
    before: &Snapshot,
    now: &Snapshot,
) -> Result<BTreeSet<u32>, CaptureError> {
    // If the row type is from the same transaction, the table was probably created as a partition.
    let rows = connection.rows(&format!(
        "SELECT pg_catalog.pg_partition_root(i.inhrelid)::oid, format('%I.%I', n.nspname, c.relname), i.xmin, t.xmin = i.xmin,
                has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE') AND NOT c.relrowsecurity
         FROM pg_catalog.pg_inherits i JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid AND c.relispartition AND c.relkind IN ('r', 'p')
         JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace JOIN pg_catalog.pg_type t ON t.oid = c.reltype
         WHERE age(i.xmin) <= age('{}'::xid)",
        before.xmin as u32
    ))?;

    let mut found = BTreeSet::new();
    for row in rows {
        let [Some(root), Some(name), Some(xid), Some(is_new), Some(is_readable)] = &row[..] else { continue };
        let (Ok(root), Ok(xid)) = (root.parse(), xid.parse()) else { continue };
        if !roots(root) || before.sees(xid) || !now.sees(xid) {
            continue;
        }

        // The rows that later transactions have written to a new table are in the change stream.
        let condition = if is_new == "t" { format!("xmin = '{xid}'") } else { "true".to_owned() };
        let query = format!("SELECT 1 FROM {name} WHERE {condition} LIMIT 1");
        let rows = (is_readable == "t").then(|| locks::briefly(connection, |connection| connection.rows(&query)));
        let has_rows = match rows {
            // It is locked, or was renamed meanwhile.
            Some(Err(error)) if error.is_about_statement() => true,
            Some(rows) => !rows?.is_empty(),
            None => is_new != "t",
        };
        found.extend(has_rows.then_some(root));
    }
    Ok(found)
}

/// Files and columns must be read at the same point in time, or a rewrite is not attributed to its ALTER TABLE.
fn read(connection: &mut Connection, which: &str) -> Result<BTreeMap<u32, CatalogTable>, CaptureError> {
    connection.query("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")?;
    let tables = read_in_snapshot(connection, which)?;
    connection.query("COMMIT")?;
    Ok(tables)
}

fn read_in_snapshot(connection: &mut Connection, which: &str) -> Result<BTreeMap<u32, CatalogTable>, CaptureError> {
    let only = |column: &str| if which.is_empty() { String::new() } else { format!(" AND {column}{which}") };
    let number = |cell: &Option<String>| cell.as_ref().and_then(|text| text.parse::<u32>().ok());
    let text = |cell: &Option<String>| cell.clone().unwrap_or_default();
    let flag = |cell: &Option<String>| cell.as_deref() == Some("t");

    let mut tables = BTreeMap::new();
    let read_at = connection.wal_end()?;
    let unique_columns = of_unique_index("to_json((i.indkey::int2[])[0:i.indnkeyatts - 1])", "c.oid");
    let query = format!("SELECT {}, {unique_columns}, {TABLES}{}", key_constraint("c.oid"), only("c.oid"));
    for row in connection.rows(&query)? {
        let [constraint, unique_columns, more @ ..] = &row[..] else { continue };
        let [oid, schema, table, kind, identity, rows, file, altered_by, more @ ..] = more else { continue };
        let [attributes, has_unusable_key, has_generated, has_row_security] = more else { continue };
        let Some(oid) = number(oid) else { continue };
        let is_partitioned = kind.as_deref() == Some("p");
        let attributes = serde_json::from_str(&text(attributes))
            .map_err(|error| CaptureError::new(format!("cannot read the columns of {}: {error}", text(table))))?;
        let found = CatalogTable {
            oid,
            name: TableName { schema: text(schema), table: text(table) },
            is_partitioned,
            identity: Identity::from_char(text(identity).bytes().next().unwrap_or(b'd')),
            rows_about: if is_partitioned { 0 } else { text(rows).parse().unwrap_or_default() },
            read_at,
            altered_by: number(altered_by).unwrap_or_default(),
            file: number(file).unwrap_or_default(),
            key_constraint: number(constraint).unwrap_or_default(),
            unique_columns: serde_json::from_str(&text(unique_columns)).unwrap_or_default(),
            allows_unique_key: false,
            attributes,
            missing_values: BTreeMap::new(),
            merged_columns: BTreeSet::new(),
            partitions: BTreeMap::new(),
            columns: Vec::new(),
            generated: Vec::new(),
            leaves: Vec::new(),
            children: Vec::new(),
            has_unusable_key: flag(has_unusable_key),
            allows_full_identity: !flag(has_generated) || connection.version() < CHECKS_GENERATED_SINCE,
            has_row_security: flag(has_row_security),
            published_filter: None,
        };
        tables.insert(oid, found);
    }

    let members = with_members(&only("oid"));
    for row in connection.rows(&format!("{members} {MISSING_VALUES}"))? {
        let [root, member, name, value, is_merged] = &row[..] else { continue };
        let Some(table) = number(root).and_then(|oid| tables.get_mut(&oid)) else { continue };
        let column = (number(member).unwrap_or_default(), text(name));
        table.missing_values.extend(value.clone().map(|value| (column, value)));
        table.merged_columns.extend(flag(is_merged).then(|| text(name)));
    }

    for row in connection.rows(&format!("{members} {LEAVES}"))? {
        let [root, oid, file, rows, name, is_logged, identity, key] = &row[..] else { continue };
        let Some(table) = number(root).and_then(|oid| tables.get_mut(&oid)) else { continue };
        let oid = number(oid).unwrap_or_default();
        table.partitions.insert(oid, number(file).unwrap_or_default());
        table.rows_about += text(rows).parse::<u64>().unwrap_or_default();
        table.leaves.push(CatalogPartition {
            oid,
            name: text(name),
            is_logged: flag(is_logged),
            identity: Identity::from_char(text(identity).bytes().next().unwrap_or(b'd')),
            key: serde_json::from_str(&text(key)).unwrap_or_default(),
        });
    }

    let mut type_parts: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // That query reads the columns of all tables.
    let user_type =
        format!("SELECT 1 FROM pg_catalog.pg_attribute WHERE atttypid >= 16384{} LIMIT 1", only("attrelid"));
    let parts = if connection.value(&user_type)?.is_some() { connection.rows(TYPE_PARTS)? } else { Vec::new() };
    for row in parts {
        let [of, oid, part] = &row[..] else { continue };
        type_parts.entry(number(of)).or_default().push((number(oid).unwrap_or_default(), text(part)));
    }
    let columns =
        format!("SELECT {LOCALE_OF_ATTRIBUTE}, {COLUMNS}{} ORDER BY a.attrelid, a.attnum", only("a.attrelid"));
    for row in connection.rows(&columns)? {
        let Some((locale, row)) = row.split_first() else { continue };
        let [of, name, type_oid, type_name, collation, in_primary_key, in_identity_index, more @ ..] = row else {
            continue;
        };
        let [position, modifier, dimensions, is_nondeterministic, is_required] = more else {
            continue;
        };
        let Some(table) = number(of).and_then(|oid| tables.get_mut(&oid)) else { continue };
        table.columns.push(CatalogColumn {
            name: text(name),
            type_oid: number(type_oid).unwrap_or_default(),
            type_parts: type_parts.get(&number(type_oid)).cloned().unwrap_or_default(),
            number: number(position).unwrap_or_default(),
            type_modifier: text(modifier).parse().unwrap_or(-1),
            dimensions: number(dimensions).unwrap_or_default(),
            is_nondeterministic: flag(is_nondeterministic),
            locale: locale.clone(),
            is_required: flag(is_required),
            type_name: text(type_name),
            collation: collation.clone(),
            in_primary_key: number(in_primary_key),
            in_identity_index: number(in_identity_index),
        });
    }
    generated_columns::read(connection, &mut tables)?;
    read_children(connection, &mut tables, which)?;
    Ok(tables)
}
