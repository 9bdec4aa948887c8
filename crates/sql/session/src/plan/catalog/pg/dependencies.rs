//! What depends on what: `pg_depend`, `pg_rewrite` and `pg_extension`. `pg_dump` orders its output by these.
//!
//! As in PostgreSQL, a view depends on its inputs through a rule, and the sequence of a column depends on that column. The
//! default of a serial column depends on its sequence.
//!
//! `pg_dump` prints every schema that is not one of PostgreSQL's own, unless it belongs to an extension. So the schema
//! `daybook` and its tables are listed as the members of a built-in extension.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_table::Generation;
use daybook_text::stored_name;

use super::attribute::default_oid;
use super::class::flag;
use super::oids::{hashed, int, name, oid, schema_oid};
use super::roles::OWNER;
use super::table_oids::{PG_ATTRDEF, PG_CLASS, PG_EXTENSION, PG_NAMESPACE, PG_REWRITE};
use crate::plan::catalog::sequences::sequences;
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, integer, list, text, texts};
use crate::plan::catalog::{RelationInfo, RelationKind, relations};
use crate::plan::names::SessionNames;

/// The name of the extension, and of its schema.
const DAYBOOK: &str = "daybook";
/// With an OID in the reserved range, `pg_dump` does not print `CREATE EXTENSION`.
const EXTENSION: i32 = 16_379;

/// The OID of a catalog, and that of one of its objects.
type Object = (i32, i32);

pub(super) fn pg_depend(names: &SessionNames) -> SystemTable {
    let mut fields = vec![oid("classid"), oid("objid"), integer("objsubid")];
    fields.extend([oid("refclassid"), oid("refobjid"), integer("refobjsubid"), text("deptype")]);

    let relations = relations(names);
    let sequences = sequences(names);
    let definitions = Arc::clone(&names.definitions);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let stored = |relation: &RelationInfo| stored_name(Some(&relation.schema_name), &relation.name);
        let by_name = BTreeMap::from_iter(relations.iter().map(|relation| (stored(relation), oids.get(relation))));

        let extension = (PG_EXTENSION, EXTENSION);
        let mut rows = vec![row((PG_NAMESPACE, schema_oid(DAYBOOK)), extension, 0, "e")];
        for relation in relations.iter().filter(|relation| relation.kind == RelationKind::System) {
            rows.push(row((PG_CLASS, oids.get(relation)), extension, 0, "e"));
        }

        for view in relations.iter().filter(|relation| has_rule(relation)) {
            let rule = (PG_REWRITE, rule_oid(oids.get(view)));
            rows.push(row(rule, (PG_CLASS, oids.get(view)), 0, "i"));
            let Some(definition) = definitions.get(&stored(view)) else { continue };
            let inputs = definition.uses.iter().filter_map(|input| by_name.get(input));
            rows.extend(inputs.map(|input| row(rule, (PG_CLASS, *input), 0, "n")));
        }

        for sequence in &sequences {
            let Some(table) = by_name.get(&sequence.table) else { continue };
            let own = (PG_CLASS, sequence.oid);
            let is_serial = sequence.identity.generation == Generation::Serial;
            rows.push(row(own, (PG_CLASS, *table), sequence.column_number, if is_serial { "a" } else { "i" }));
            if is_serial {
                rows.push(row((PG_ATTRDEF, default_oid(*table, &sequence.column)), own, 0, "n"));
            }
        }
        Ok(rows)
    })
}

/// Each view has one rule. Its query is available only from `pg_get_viewdef`.
pub(super) fn pg_rewrite(names: &SessionNames) -> SystemTable {
    let mut fields = vec![oid("oid"), name("rulename"), oid("ev_class"), text("ev_type"), text("ev_enabled")];
    fields.extend([boolean("is_instead"), text("ev_qual"), text("ev_action")]);

    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let views = relations.iter().filter(|relation| has_rule(relation)).map(|view| oids.get(view));
        let rows = views.map(|view| {
            let mut row = vec![int(rule_oid(view)), texts("_RETURN"), int(view), texts("1"), texts("O"), flag(true)];
            row.extend([ScalarValue::Utf8(None), ScalarValue::Utf8(None)]);
            row
        });
        Ok(rows.collect())
    })
}

pub(super) fn pg_extension() -> SystemTable {
    let mut fields = vec![oid("oid"), name("extname"), oid("extowner"), oid("extnamespace")];
    fields.extend([boolean("extrelocatable"), text("extversion"), list("extconfig"), list("extcondition")]);

    SystemTable::new(fields, || {
        let mut row = vec![int(EXTENSION), texts(DAYBOOK), int(OWNER), int(schema_oid(DAYBOOK)), flag(false)];
        row.extend([texts(env!("CARGO_PKG_VERSION")), ScalarValue::Utf8(None), ScalarValue::Utf8(None)]);
        Ok(vec![row])
    })
}

/// `column` is the number of a column of `referenced`, or 0 for the whole object.
fn row(dependent: Object, referenced: Object, column: i32, kind: &str) -> Row {
    let mut row = [dependent.0, dependent.1, 0, referenced.0, referenced.1, column].map(int).to_vec();
    row.push(texts(kind));
    row
}

fn has_rule(relation: &RelationInfo) -> bool {
    matches!(relation.kind, RelationKind::View | RelationKind::MaterializedView)
}

fn rule_oid(view: i32) -> i32 {
    hashed("pg_rewrite", &view.to_string()).cast_signed()
}
