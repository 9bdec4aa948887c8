//! Reads table definitions from the catalog of the upstream database.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_statements::source::{TableName, TableOutline};

use crate::source::CaptureError;
use crate::source::connection::Connection;
use crate::source::inheritance::{CatalogChild, read_children};
use crate::source::transaction_visibility::Snapshot;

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
    /// Identifies the files of the table and of its partitions or children.
    pub files: String,
    /// The highest column number, including generated and dropped columns.
    pub last_column: u32,
    /// The partitions that can hold rows: the number of each one's file, by its oid.
    pub partitions: BTreeMap<u32, u32>,
    /// In table order, without generated columns, which the change stream omits too. Also without the columns that the user
    /// may not select, unless the table then cannot be captured.
    pub columns: Vec<CatalogColumn>,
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

/// A partition that can hold rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogPartition {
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
    /// The transaction that last changed the definition of the column.
    pub altered_by: u32,
    /// Whether the column was added with a default, which became its value in all existing rows.
    pub has_initial_value: bool,
    /// Whether it has a valid NOT NULL constraint.
    pub is_required: bool,
    /// The type name as written in a cast.
    pub type_name: String,
    /// The collation, if it differs from the default of the type.
    pub collation: Option<String>,
    /// Whether its collation takes different texts as equal.
    pub is_nondeterministic: bool,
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
            _ => column.in_primary_key,
        };
        let mut key: Vec<_> = self.columns.iter().filter(|column| key_position(column).is_some()).collect();
        key.sort_by_key(|column| key_position(column));
        key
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

const TABLES: &str = "SELECT c.oid, n.nspname, c.relname, c.relkind, c.relreplident,
       (SELECT coalesce(sum(greatest(leaf.reltuples, 0)), 0)::bigint
        FROM pg_catalog.pg_partition_tree(c.oid) part JOIN pg_catalog.pg_class leaf ON leaf.oid = part.relid
        WHERE part.isleaf),
       greatest(c.reltuples, 0)::bigint,
       coalesce((SELECT sum(leaf.relfilenode::bigint)
                 FROM pg_catalog.pg_partition_tree(c.oid) part JOIN pg_catalog.pg_class leaf ON leaf.oid = part.relid),
                c.relfilenode::bigint),
       c.relnatts,
       (SELECT string_agg(leaf.oid::text || ':' || leaf.relfilenode::text, ',')
        FROM pg_catalog.pg_partition_tree(c.oid) part JOIN pg_catalog.pg_class leaf ON leaf.oid = part.relid
        WHERE part.isleaf),
       EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a
                 ON a.attrelid = c.oid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
               WHERE i.indrelid = c.oid AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
                 AND (NOT i.indimmediate OR a.attgenerated <> '')),
       EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated <> ''),
       pg_catalog.row_security_active(c.oid)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND NOT c.relispartition
  AND n.nspname NOT IN ('pg_catalog', 'information_schema')";

const COLUMNS: &str = "SELECT a.attrelid, a.attname, a.atttypid, pg_catalog.format_type(a.atttypid, a.atttypmod),
       CASE WHEN a.attcollation <> t.typcollation THEN
         (SELECT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(co.collname)
          FROM pg_catalog.pg_collation co JOIN pg_catalog.pg_namespace n ON n.oid = co.collnamespace
          WHERE co.oid = a.attcollation) END,
       (SELECT array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum)
        FROM pg_catalog.pg_index i WHERE i.indrelid = a.attrelid AND i.indisprimary),
       (SELECT array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum)
        FROM pg_catalog.pg_index i WHERE i.indrelid = a.attrelid AND i.indisreplident),
       a.attnum, a.atttypmod, a.attndims, a.xmin,
       a.atthasmissing OR (c.relkind = 'p' AND EXISTS (
         SELECT FROM pg_catalog.pg_attribute leaf
         WHERE leaf.attrelid = ANY (ARRAY(SELECT relid::oid FROM pg_catalog.pg_partition_tree(c.oid)))
           AND leaf.attname = a.attname AND leaf.atthasmissing)),
       (SELECT NOT co.collisdeterministic FROM pg_catalog.pg_collation co WHERE co.oid = a.attcollation),
       a.attnotnull AND (a.attrelid, a.attnum) NOT IN (
         SELECT conrelid, conkey[1] FROM pg_catalog.pg_constraint WHERE contype = 'n' AND NOT convalidated)
FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
JOIN pg_catalog.pg_class c ON c.oid = a.attrelid AND c.relkind IN ('r', 'p')
  AND c.relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
WHERE a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
  AND (pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT') IS NOT FALSE
       OR NOT pg_catalog.has_any_column_privilege(c.oid, 'SELECT')
       OR EXISTS (SELECT FROM pg_catalog.pg_index i
                  WHERE i.indrelid = c.oid AND i.indimmediate AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
                    AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END))";

const LEAVES: &str = "SELECT pg_catalog.pg_partition_root(c.oid)::oid, format('%I.%I', n.nspname, c.relname),
       c.relkind = 'r' AND c.relpersistence = 'p', c.relreplident,
       (SELECT json_agg(a.attname) FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a
          ON a.attrelid = c.oid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])
        WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
          AND CASE c.relreplident WHEN 'i' THEN i.indisreplident WHEN 'd' THEN i.indisprimary END)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relispartition AND c.relkind IN ('r', 'f')";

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
    // Files and columns must be read at the same point in time, or a rewrite is not attributed to its ALTER TABLE.
    connection.query("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")?;
    let tables = read(connection, "")?;
    connection.query("COMMIT")?;
    Ok(tables)
}

/// The table with this oid, if it exists.
pub(crate) fn table(connection: &mut Connection, oid: u32) -> Result<Option<CatalogTable>, CaptureError> {
    Ok(read(connection, &format!(" = {oid}"))?.remove(&oid))
}

/// Whether the tables `oids` still have their `known` files and NOT NULL columns. It takes no locks, so it is cheap enough
/// for every step.
pub(crate) fn are_unchanged(
    connection: &mut Connection,
    oids: &BTreeSet<u32>,
    known: &BTreeMap<u32, CatalogTable>,
) -> Result<bool, CaptureError> {
    let oids = Vec::from_iter(oids.iter().map(u32::to_string)).join(",");
    let rows = connection.rows(&format!(
        "WITH RECURSIVE part(root, oid, file) AS (
           SELECT oid, oid, relfilenode FROM pg_catalog.pg_class WHERE oid = ANY ('{{{oids}}}'::oid[])
           UNION SELECT part.root, c.oid, c.relfilenode
           FROM part JOIN pg_catalog.pg_inherits i ON i.inhparent = part.oid AND NOT i.inhdetachpending
           JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid AND c.relpersistence <> 't'
         ) SELECT root, sum(file::bigint),
                  to_json(ARRAY(SELECT attnum FROM pg_catalog.pg_attribute WHERE attrelid = root AND NOT attnotnull))
           FROM part GROUP BY root"
    ))?;
    let is_unchanged = |row: Vec<Option<String>>| {
        let [Some(root), Some(files), Some(nullable)] = &row[..] else { return None };
        let table = known.get(&root.parse::<u32>().ok()?)?;
        let nullable: Vec<u32> = serde_json::from_str(nullable).unwrap_or_default();
        let mut required = table.columns.iter().filter(|column| column.is_required);
        Some(table.files == *files && required.all(|column| !nullable.contains(&column.number)))
    };
    Ok(rows.into_iter().all(|row| is_unchanged(row).unwrap_or(true)))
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
        let has_rows = match is_readable == "t" {
            true => {
                connection.value(&format!("SELECT EXISTS (SELECT FROM {name} WHERE {condition})"))?.as_deref()
                    == Some("t")
            }
            false => is_new != "t",
        };
        found.extend(has_rows.then_some(root));
    }
    Ok(found)
}

fn read(connection: &mut Connection, which: &str) -> Result<BTreeMap<u32, CatalogTable>, CaptureError> {
    let only = |column: &str| if which.is_empty() { String::new() } else { format!(" AND {column}{which}") };
    let number = |cell: &Option<String>| cell.as_ref().and_then(|text| text.parse::<u32>().ok());
    let text = |cell: &Option<String>| cell.clone().unwrap_or_default();
    let partition = |text: &str| text.split_once(':').and_then(|(oid, file)| oid.parse().ok().zip(file.parse().ok()));
    let flag = |cell: &Option<String>| cell.as_deref() == Some("t");

    let mut tables = BTreeMap::new();
    for row in connection.rows(&format!("{TABLES}{}", only("c.oid")))? {
        let [oid, schema, table, kind, identity, of_partitions, own, files, last_column, more @ ..] = &row[..] else {
            continue;
        };
        let [partitions, has_unusable_key, has_generated, has_row_security] = more else { continue };
        let Some(oid) = number(oid) else { continue };
        let is_partitioned = kind.as_deref() == Some("p");
        let rows = if is_partitioned { of_partitions } else { own };
        let found = CatalogTable {
            oid,
            name: TableName { schema: text(schema), table: text(table) },
            is_partitioned,
            identity: Identity::from_char(text(identity).bytes().next().unwrap_or(b'd')),
            rows_about: text(rows).parse().unwrap_or_default(),
            files: text(files),
            last_column: number(last_column).unwrap_or_default(),
            partitions: text(partitions).split(',').filter_map(partition).collect(),
            columns: Vec::new(),
            leaves: Vec::new(),
            children: Vec::new(),
            has_unusable_key: flag(has_unusable_key),
            allows_full_identity: !flag(has_generated) || connection.version() < CHECKS_GENERATED_SINCE,
            has_row_security: flag(has_row_security),
            published_filter: None,
        };
        tables.insert(oid, found);
    }

    for row in connection.rows(&format!("{LEAVES}{} ORDER BY 2", only("pg_catalog.pg_partition_root(c.oid)::oid")))? {
        let [root, name, is_logged, identity, key] = &row[..] else { continue };
        let Some(table) = number(root).and_then(|oid| tables.get_mut(&oid)) else { continue };
        table.leaves.push(CatalogPartition {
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
    for row in connection.rows(&format!("{COLUMNS}{} ORDER BY a.attrelid, a.attnum", only("a.attrelid")))? {
        let [of, name, type_oid, type_name, collation, in_primary_key, in_identity_index, more @ ..] = &row[..] else {
            continue;
        };
        let [position, modifier, dimensions, altered_by, has_initial_value, is_nondeterministic, is_required] = more
        else {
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
            altered_by: number(altered_by).unwrap_or_default(),
            has_initial_value: flag(has_initial_value),
            is_nondeterministic: flag(is_nondeterministic),
            is_required: flag(is_required),
            type_name: text(type_name),
            collation: collation.clone(),
            in_primary_key: number(in_primary_key),
            in_identity_index: number(in_identity_index),
        });
    }
    read_children(connection, &mut tables, which)?;
    Ok(tables)
}
