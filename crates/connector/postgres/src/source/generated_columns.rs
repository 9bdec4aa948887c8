//! Decides which generated columns the source captures, and has PostgreSQL compute their values.
//!
//! A copy can select the column `total GENERATED ALWAYS AS (price * quantity) STORED`, but the change stream omits it. So
//! the source sends the inputs of the changed rows back to the database, which evaluates the expression again:
//!
//! ```sql
//! SELECT CAST(price * quantity AS integer) FROM (VALUES (5, 3), (10, 2)) input(price, quantity)
//! ```
//!
//! Invariants:
//!
//! - The source publishes all inputs of a generated column that it captures. Such a column therefore reveals nothing.
//! - The query runs no code of the application, because the user of the source has rights that the application lacks.
//!
//! [`CatalogTable`] (`catalog.rs`) is a table as the catalog of PostgreSQL shows it. Its `columns` are those that the
//! source reads, and `generated` describes all generated columns, captured or not. The *treatment* of a column is to
//! publish, mask or omit it. The *outbox* is a table whose rows become events.

use std::collections::BTreeMap;

use daybook_connector_statements::source::{DatabaseSource, Treatment, quote_identifier};

use crate::source::CaptureError;
use crate::source::catalog::{AttributeKind, CatalogColumn, CatalogTable};
use crate::source::connection::{Connection, literal};
use crate::source::locks::{self, Access};
use crate::source::table::treatments;

/// Reads the stored tree of each expression, because PostgreSQL locks the table to print it. Oids below 16384 are built in.
/// A `signature` is the same for equal expressions, even if their tables have different column numbers.
const DEFINITIONS: &str = "WITH expression AS (
  SELECT d.oid, d.adrelid, d.adnum, a.attname, a.attgenerated, d.adbin::text AS tree,
         coalesce(pg_catalog.pg_partition_root(d.adrelid)::oid, d.adrelid) AS root,
         regexp_replace(d.adbin::text, ':(location|varattno|varattnosyn) -?[0-9]+', '', 'g') || ARRAY(
           SELECT i.attname FROM regexp_matches(d.adbin::text, ':varattno ([0-9]+) ', 'g') WITH ORDINALITY m(number, place)
           JOIN pg_catalog.pg_attribute i ON i.attrelid = d.adrelid AND i.attnum = m.number[1]::int ORDER BY place)::text
           AS signature
  FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE a.attgenerated <> ''
)
SELECT e.adrelid, e.adnum, e.oid, e.attgenerated = 'v',
  to_json(ARRAY(SELECT DISTINCT m[1]::int FROM regexp_matches(e.tree, ':varattno ([0-9]+) ', 'g') m ORDER BY 1)),
  coalesce(
    (SELECT 'it calls the function ' || p.proname
     FROM regexp_matches(e.tree, ':(?:funcid|opfuncid) ([0-9]+) ', 'g') m JOIN pg_catalog.pg_proc p ON p.oid = m[1]::oid
     WHERE NOT (has_function_privilege(p.oid, 'EXECUTE') AND has_schema_privilege(p.pronamespace, 'USAGE')
                AND (p.oid < 16384 OR pg_has_role(p.proowner, current_user, 'USAGE') AND EXISTS (
                  SELECT FROM pg_catalog.pg_depend x WHERE x.classid = p.tableoid AND x.objid = p.oid AND x.deptype = 'e')))
     ORDER BY 1 LIMIT 1),
    (SELECT 'it uses the type ' || t.typname
     FROM regexp_matches(e.tree, ':(?:vartype|consttype|resulttype|row_typeid|array_typeid) ([0-9]+)', 'g') m
     JOIN pg_catalog.pg_type t ON t.oid = m[1]::oid LEFT JOIN pg_catalog.pg_type element ON element.oid = t.typelem
     WHERE t.oid >= 16384
       AND NOT (coalesce(element.typtype, t.typtype) IN ('b', 'e') AND has_schema_privilege(t.typnamespace, 'USAGE'))
     ORDER BY 1 LIMIT 1),
    CASE WHEN strpos(e.tree, ':varattno -') > 0 THEN 'it reads a system column' END,
    (SELECT 'a partition has another expression for it' FROM expression other
     WHERE other.root = e.root AND other.attname = e.attname AND other.signature <> e.signature LIMIT 1))
FROM expression e WHERE e.adrelid = e.root";

/// A generated column that the user of the source may select.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GeneratedDefinition {
    pub column: CatalogColumn,
    /// The oid of its row in `pg_attrdef`.
    pub expression_id: u32,
    /// Since PostgreSQL 18, a column can be computed when it is read. Its values then change without a rewrite.
    pub is_virtual: bool,
    /// The columns that the expression reads, in the order of their numbers.
    pub inputs: Vec<CatalogColumn>,
    /// Why the source does not capture it.
    pub obstacle: Option<GeneratedObstacle>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GeneratedObstacle {
    /// The source does not publish one of its inputs, or a mask applies to its name.
    Withheld,
    /// With a clause that can follow "because".
    Unsupported(String),
}

/// The expression of a generated column, as SQL.
#[derive(Debug)]
pub(crate) struct Expression {
    /// It includes the cast to the type of the column.
    text: String,
    /// The quoted names that the inputs have in `text`.
    names: Vec<String>,
}

/// Moves the generated columns of `tables` from their field `columns` to their field `generated`.
pub(crate) fn read(connection: &mut Connection, tables: &mut BTreeMap<u32, CatalogTable>) -> Result<(), CaptureError> {
    let mut columns = BTreeMap::new();
    for table in tables.values_mut() {
        for attribute in table.attributes.iter().filter(|attribute| attribute.kind == AttributeKind::Generated) {
            if let Some(at) = table.columns.iter().position(|column| column.number == attribute.number) {
                columns.insert((table.oid, attribute.number), table.columns.remove(at));
            }
        }
    }
    if columns.is_empty() {
        return Ok(());
    }

    let oids = Vec::from_iter(columns.keys().map(|(oid, _)| oid.to_string())).join(",");
    for row in connection.rows(&format!("{DEFINITIONS} AND e.root = ANY ('{{{oids}}}'::oid[]) ORDER BY 1, 2"))? {
        let [Some(oid), Some(number), Some(id), Some(is_virtual), Some(inputs), cause] = &row[..] else { continue };
        let [Ok(oid), Ok(number), Ok(expression_id)] = [oid, number, id].map(|text| text.parse::<u32>()) else {
            continue;
        };
        let Ok(numbers) = serde_json::from_str::<Vec<u32>>(inputs) else { continue };
        let (Some(table), Some(column)) = (tables.get_mut(&oid), columns.remove(&(oid, number))) else { continue };

        let inputs = Vec::from_iter(numbers.iter().filter_map(|number| table.column(*number).cloned()));
        let obstacle = match inputs.len() == numbers.len() {
            true => cause.clone().map(GeneratedObstacle::Unsupported),
            false => Some(GeneratedObstacle::Withheld),
        };
        let is_virtual = is_virtual == "t";
        table.generated.push(GeneratedDefinition { column, expression_id, is_virtual, inputs, obstacle });
    }
    Ok(())
}

/// Fails if a mask or a column list names a generated column. Its inputs decide whether it is published.
pub(crate) fn check_options(source: &DatabaseSource, table: &CatalogTable) -> Result<(), CaptureError> {
    let lists = source.tables.iter().filter(|selection| selection.name().as_ref() == Some(&table.name));
    let masks = source.mask.iter().filter(|mask| mask.table == table.name);
    let mut named = lists.flat_map(|selection| &selection.columns).chain(masks.map(|mask| &mask.column));

    match named.find(|name| table.generated.iter().any(|generated| generated.column.name == **name)) {
        None => Ok(()),
        Some(name) => Err(CaptureError::new(format!(
            "{}.{name} is a generated column, so a mask or a column list cannot name it",
            table.name
        ))
        .remedy("Name the columns from which it is computed. A mask of one of them, or any column list, omits it.")),
    }
}

impl CatalogTable {
    /// Adds to `columns` the generated ones that the source captures, and gives each of the others its obstacle. Call it
    /// once, after the publication was checked. `source` must have the present *lineage*, which makes masks follow
    /// renamed columns.
    pub fn add_generated_columns(&mut self, source: &DatabaseSource) {
        if self.generated.is_empty() {
            return;
        }

        let cause = if self.children.is_empty() { None } else { Some("its table has children") };
        let cause = cause.or(source.is_outbox(&self.name).then_some("its table is the outbox"));
        for generated in self.generated.iter_mut().filter(|generated| generated.obstacle.is_none()) {
            generated.obstacle = cause.map(|cause| GeneratedObstacle::Unsupported(cause.to_owned()));
            if generated.obstacle.is_none() {
                let at = self.columns.partition_point(|column| column.number < generated.column.number);
                self.columns.insert(at, generated.column.clone());
            }
        }

        let treatments = treatments(source, self);
        let is_published = |column: &CatalogColumn| treatments.get(&column.number) == Some(&Treatment::Publish);
        for generated in self.generated.iter_mut().filter(|generated| generated.obstacle.is_none()) {
            if !is_published(&generated.column) || !generated.inputs.iter().all(is_published) {
                generated.obstacle = Some(GeneratedObstacle::Withheld);
                self.columns.retain(|column| column.number != generated.column.number);
            }
        }
    }

    pub fn generated_column(&self, number: u32) -> Option<&GeneratedDefinition> {
        self.generated.iter().find(|generated| generated.column.number == number)
    }
}

impl GeneratedDefinition {
    /// Returns `None` if the table `oid` is locked, or no longer has this expression.
    pub fn read_expression(&self, connection: &mut Connection, oid: u32) -> Result<Option<Expression>, CaptureError> {
        let numbers = Vec::from_iter(self.inputs.iter().map(|input| input.number.to_string())).join(",");
        let names_query = format!(
            "SELECT quote_ident(attname) FROM pg_catalog.pg_attribute
             WHERE attrelid = {oid} AND attnum = ANY ('{{{numbers}}}'::int2[]) ORDER BY attnum"
        );
        let id = self.expression_id;
        let text_query = format!("SELECT pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef WHERE oid = {id}");

        let read = |connection: &mut Connection| {
            let names = connection.rows(&names_query)?;
            let text = connection.rows(&text_query)?.into_iter().flatten().flatten().next();
            // A column can be renamed between these statements.
            let has_same_names = connection.rows(&names_query)? == names && names.len() == self.inputs.len();
            Ok(text.filter(|_| has_same_names).map(|text| Expression {
                text: format!("CAST(({text}) AS {})", self.column.type_name),
                names: names.into_iter().flatten().flatten().collect(),
            }))
        };
        let read = locks::check_free(connection, &[oid], Access::Read).and_then(|()| locks::briefly(connection, read));
        read.or_else(|error| if locks::is_timeout(&error) { Ok(None) } else { Err(error) })
    }

    /// The arguments for [`Expression::evaluate`], from the text of each input.
    pub fn arguments<'v>(&self, values: impl Iterator<Item = Option<&'v [u8]>>) -> String {
        let mut arguments = String::new();
        for (input, value) in self.inputs.iter().zip(values) {
            let value = value.map_or("NULL".to_owned(), |text| literal(&String::from_utf8_lossy(text)));
            let collation = input.collation.as_ref().map_or(String::new(), |name| format!(" COLLATE {name}"));
            arguments.push_str(&format!(", {value}::{}{collation}", input.type_name));
        }
        arguments
    }
}

impl Expression {
    /// Returns the text of the value for each of `rows`, which come from [`GeneratedDefinition::arguments`]. The query does
    /// not read the table, so it waits for no lock.
    pub fn evaluate(&self, connection: &mut Connection, rows: &[&str]) -> Result<Vec<Option<String>>, CaptureError> {
        // No column of a table can have the name of a system column.
        let position = quote_identifier("ctid");
        let names = Vec::from_iter([&position].into_iter().chain(&self.names).map(String::as_str)).join(", ");
        let values = Vec::from_iter(rows.iter().enumerate().map(|(at, row)| format!("({at}{row})"))).join(", ");
        let query = format!("SELECT {} FROM (VALUES {values}) input({names}) ORDER BY input.{position}", self.text);

        let computed = Vec::from_iter(connection.rows(&query)?.into_iter().flatten());
        match computed.len() == rows.len() {
            true => Ok(computed),
            false => Err(CaptureError::new("the database has not computed a generated column for every changed row")),
        }
    }
}
