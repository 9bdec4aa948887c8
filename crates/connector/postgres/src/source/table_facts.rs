//! Reads the names, the parents and the grants of all tables in a captured PostgreSQL database.
//!
//! The source must not publish a masked column after it was renamed, or a column that its user may not select. The
//! change stream checks neither. These facts update the *lineage*, which records to which tables and columns each
//! option of the source applies now. They also show which tables belong to an extension or a sink, and are skipped.
//!
//! The source `takes` a table if its options select it for capture. `progress` is the state that the source stores for
//! a restart, and owns the lineage. The skipped tables of a sink are those that a sink of this same cluster writes.

use std::collections::BTreeMap;

use daybook_connector_api::sink::sink_of_cluster;
use daybook_connector_statements::source::{
    ColumnFacts, DatabaseSource, GeneratedColumn, TableCreator, TableFacts, TableName, quote_identifier,
};

use crate::sink::migrate::{MARK, owner_in_comment};
use crate::sink::names::POSITIONS_TABLE;
use crate::source::CaptureError;
use crate::source::catalog::{CatalogTable, column_versions};
use crate::source::connection::{Connection, literal};
use crate::source::inheritance::TABLE_OID;
use crate::source::progress::PostgresProgress;
use crate::source::publication::sql_name;

/// A table or a partition, and what the user of the source may select from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrantedTable {
    /// Without what depends on the source.
    pub facts: TableFacts,
    /// It is neither a partition nor unlogged.
    pub can_be_captured: bool,
    /// As `GRANT` names it.
    pub user: String,
    has_usage: bool,
    /// Whether the grant also covers the columns that were dropped.
    pub has_table_grant: bool,
    /// The numbers of the columns that the user may not select.
    pub denied: Vec<u32>,
    /// The numbers in the column list of the user's publication.
    published: Option<Vec<u32>>,
    /// The extension of which it is a member.
    extension: Option<String>,
    /// If a sink has created it, the owner that its comment names.
    sink_owner: Option<String>,
}

pub(crate) type GrantedTables = BTreeMap<u32, GrantedTable>;

/// Not every version has `prattrs`. The privilege functions return NULL for what was dropped after the query began.
const FACTS: &str = "SELECT c.oid, n.nspname, c.relname, c.relpersistence = 'p' AND NOT c.relispartition,
       pg_catalog.has_schema_privilege(n.oid, 'USAGE'), pg_catalog.has_table_privilege(c.oid, 'SELECT'),
       pg_catalog.quote_ident(current_user),
       (SELECT to_jsonb(r) ->> 'prattrs' FROM pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid
        WHERE r.prrelid = c.oid AND p.pubname = publication),
       (SELECT json_agg(i.inhparent::int8 ORDER BY i.inhseqno) FROM pg_catalog.pg_inherits i WHERE i.inhrelid = c.oid),
       (SELECT json_agg(json_build_array(a.attnum, a.attname, coalesce(a.attnum = ANY (k.numbers), false),
                  (SELECT greatest(t.typrelid, (SELECT e.typrelid FROM pg_catalog.pg_type e WHERE e.oid = t.typelem))::int8
                   FROM pg_catalog.pg_type t WHERE t.oid = a.atttypid),
                  pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT') IS NOT FALSE) ORDER BY a.attnum)
        FROM pg_catalog.pg_attribute a
        WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''),
       (SELECT json_agg(json_build_array(a.attnum, a.attname, ARRAY(
                  SELECT input.attname FROM pg_catalog.pg_attribute input
                  WHERE input.attrelid = c.oid AND strpos(d.adbin::text, ':varattno ' || input.attnum || ' ') > 0
                  ORDER BY input.attnum)) ORDER BY a.attnum)
        FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
        WHERE d.adrelid = c.oid AND a.attgenerated <> ''),
       (SELECT e.extname FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid = d.refobjid
        WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e' LIMIT 1),
       (SELECT d.description FROM pg_catalog.pg_description d
        WHERE d.objoid = c.oid AND d.classoid = c.tableoid AND d.objsubid = 0 AND starts_with(d.description, mark))
FROM options, pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN LATERAL (SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1] AS numbers FROM pg_catalog.pg_index i
                   WHERE i.indrelid = c.oid AND i.indimmediate
                     AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END LIMIT 1) k ON true
WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname NOT IN ('pg_catalog', 'information_schema')";

/// Reads all tables, or the one with this oid.
pub(crate) fn read(
    connection: &mut Connection,
    source: &DatabaseSource,
    only: Option<u32>,
) -> Result<GrantedTables, CaptureError> {
    let condition = only.map(|oid| format!(" AND c.oid = {oid}")).unwrap_or_default();
    let publication = literal(&source.publication);
    let options = format!("options(publication, mark) AS (SELECT {publication}::name, {}::text)", literal(MARK));
    let rows = connection.rows(&format!("WITH {options} {FACTS}{condition}"))?;
    Ok(rows.iter().filter_map(|row| GrantedTable::of(row)).map(|table| (table.facts.id, table)).collect())
}

/// The tables as the lineage needs them.
pub(crate) fn for_source(
    tables: &GrantedTables,
    source: &DatabaseSource,
    progress: &PostgresProgress,
) -> Vec<TableFacts> {
    let facts = |table: &GrantedTable| TableFacts {
        is_selected: table.can_be_captured && source.takes(&table.facts.name),
        is_known: progress.tables.contains_key(&table.facts.id),
        ..table.facts.clone()
    };
    tables.values().map(facts).collect()
}

/// Notes in the lineage of `progress` which of the new tables belong to an extension or a sink.
pub(crate) fn skip_tables(tables: &GrantedTables, source: &DatabaseSource, progress: &mut PostgresProgress) {
    let new = tables.values().filter(|table| table.can_be_captured && !progress.tables.contains_key(&table.facts.id));
    let skipped = new.filter_map(|table| Some((table.facts.name.clone(), table.creator(source)?))).collect();
    progress.lineage.skip_tables(&source.own_sinks, skipped);
}

/// The source with the lineage that its capture will have after the next check of the catalog, and all tables. The tables
/// of `catalog` get the names of that lineage.
pub(crate) fn observed(
    connection: &mut Connection,
    source: &DatabaseSource,
    progress: &mut PostgresProgress,
    catalog: &mut BTreeMap<u32, CatalogTable>,
) -> Result<(DatabaseSource, GrantedTables), CaptureError> {
    let tables = read(connection, source, None)?;
    take_names(&tables, catalog);
    skip_tables(&tables, source, progress);
    progress.follow_names(&source.with_lineage(progress.lineage.clone()), &tables);

    let source = source.with_lineage(progress.lineage.clone());
    let mut lineage = progress.lineage.clone();
    lineage.observe(&source, &for_source(&tables, &source, progress), false);
    Ok((source.with_lineage(lineage), tables))
}

/// Updates an earlier reading of the catalog for the tables that were renamed or dropped since. With its former name, a
/// table could get the topic of another.
pub(crate) fn take_names(newer: &GrantedTables, catalog: &mut BTreeMap<u32, CatalogTable>) {
    catalog.retain(|oid, table| newer.get(oid).inspect(|found| table.name.clone_from(&found.facts.name)).is_some());
}

/// Whether the names in a query of `table` have referred to that table and to those columns. Call it while the query's lock
/// is held. These functions see the current catalog, and not that of the transaction's snapshot.
///
/// The snapshot must not have a newer column either, because the changes that it includes are not emitted.
pub(crate) fn has_same_names(connection: &mut Connection, table: &CatalogTable) -> Result<bool, CaptureError> {
    let columns = table.columns.iter().filter(|column| column.name != TABLE_OID);
    let numbers = Vec::from_iter(columns.clone().map(|column| column.number.to_string())).join(", ");
    let names = Vec::from_iter(columns.map(|column| literal(&column.name))).join(", ");
    let oid = table.oid;
    let name = literal(&sql_name(table));
    let versions = format!("{} = '{}'", column_versions(oid), table.column_versions());
    let is_same = connection.value(&format!(
        "SELECT pg_catalog.to_regclass({name})::oid = {oid} AND {versions} AND NOT EXISTS (
           SELECT FROM unnest(ARRAY[{numbers}]::int[], ARRAY[{names}]::text[]) wanted(number, name)
           WHERE (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::regclass, {oid}, number)).object_names[3]
                 IS DISTINCT FROM name)"
    ))?;
    Ok(is_same.as_deref() == Some("t"))
}

impl GrantedTable {
    /// Why the grants do not suffice to capture the table.
    pub fn missing_grant(&self, source: &DatabaseSource) -> Option<CaptureError> {
        let TableFacts { name, columns, .. } = &self.facts;
        let denied = columns.iter().filter(|column| self.denied.contains(&column.number));
        let needed = denied.filter(|column| column.is_key || source.has_event_field(name, &column.name));
        let needed = Vec::from_iter(needed.map(|column| quote_identifier(&column.name))).join(", ");

        let (what, grant) = if !columns.is_empty() && self.denied.len() == columns.len() {
            (format!("permission denied for table {name}"), "SELECT".to_owned())
        } else if !needed.is_empty() {
            (
                format!("{name} cannot be captured without the permission to select {needed}"),
                format!("SELECT ({needed})"),
            )
        } else {
            return None;
        };
        let user = &self.user;
        let schema = quote_identifier(&name.schema);
        let usage = if self.has_usage { String::new() } else { format!("GRANT USAGE ON SCHEMA {schema} TO {user}; ") };
        let remedy =
            format!("{usage}GRANT {grant} ON {name} TO {user}; or add the table to the option exclude_tables.");
        Some(CaptureError::new(what).remedy(remedy))
    }

    /// The table with only the columns that the change stream has.
    pub fn as_published(&self) -> TableFacts {
        let mut facts = self.facts.clone();
        facts.columns.retain(|column| self.published.as_ref().is_none_or(|numbers| numbers.contains(&column.number)));
        facts
    }

    pub fn is_published(&self, number: u32) -> bool {
        self.published.as_ref().is_none_or(|numbers| numbers.contains(&number))
    }

    pub fn may_select(&self, name: &str) -> bool {
        let column = self.facts.columns.iter().find(|column| column.name == name);
        column.map_or(self.has_table_grant || name == TABLE_OID, |column| !self.denied.contains(&column.number))
    }

    /// `None` for a table of the application, or of another cluster's sink.
    fn creator(&self, source: &DatabaseSource) -> Option<TableCreator> {
        if let Some(extension) = &self.extension {
            return Some(TableCreator::Extension(extension.clone()));
        }
        if self.facts.name.table == POSITIONS_TABLE {
            return Some(TableCreator::SinkPositions);
        }
        let sink = sink_of_cluster(self.sink_owner.as_ref()?, source.own_sinks.cluster)?;
        Some(TableCreator::Sink(sink.to_owned()))
    }

    fn of(row: &[Option<String>]) -> Option<Self> {
        let [Some(oid), Some(schema), Some(table), Some(can_be_captured), more @ ..] = row else { return None };
        let [Some(usage), Some(grant), Some(user), published, parents, more @ ..] = more else { return None };
        let [columns, generated, extension, comment] = more else { return None };
        let generated: Vec<(u32, String, Vec<String>)> =
            serde_json::from_str(generated.as_deref().unwrap_or("[]")).ok()?;
        let columns: Vec<(u32, String, bool, u32, bool)> =
            serde_json::from_str(columns.as_deref().unwrap_or("[]")).ok()?;
        let published = published.as_deref().and_then(|numbers| serde_json::from_str(numbers).ok());
        let has_usage = usage == "t";
        let denied =
            columns.iter().filter(|(.., may_select)| !(has_usage && *may_select)).map(|(number, ..)| *number).collect();

        let column = |(number, name, is_key, row_type, _)| ColumnFacts { number, name, is_key, row_type };
        let facts = TableFacts {
            id: oid.parse().ok()?,
            name: TableName { schema: schema.clone(), table: table.clone() },
            columns: columns.into_iter().map(column).collect(),
            generated: generated
                .into_iter()
                .map(|(number, name, inputs)| GeneratedColumn { number, name, inputs })
                .collect(),
            parents: serde_json::from_str(parents.as_deref().unwrap_or("[]")).ok()?,
            is_selected: false,
            is_known: false,
        };
        Some(Self {
            facts,
            can_be_captured: can_be_captured == "t",
            user: user.clone(),
            has_usage,
            has_table_grant: has_usage && grant == "t",
            denied,
            published,
            extension: extension.clone(),
            sink_owner: comment.as_deref().and_then(owner_in_comment),
        })
    }
}
