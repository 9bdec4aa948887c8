//! The system column `tableoid` of the catalogs. It is the OID of the catalog itself, and is not a part of `*`.
//!
//! A tool selects it beside `oid` to identify an object. It is supported only in the outermost select list.

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Ident, JoinOperator, Query, SelectItem, SetExpr, TableFactor, TableWithJoins, Value,
};
use daybook_query::build;

const COLUMN: &str = "tableoid";

/// The OIDs that the catalogs have in PostgreSQL.
const CATALOGS: [(&str, i32); 15] = [
    ("pg_am", 2601),
    ("pg_attrdef", 2604),
    ("pg_attribute", 1249),
    ("pg_auth_members", 1261),
    ("pg_authid", 1260),
    ("pg_class", 1259),
    ("pg_constraint", 2606),
    ("pg_database", 1262),
    ("pg_default_acl", 826),
    ("pg_description", 2609),
    ("pg_index", 2610),
    ("pg_namespace", 2615),
    ("pg_policy", 3256),
    ("pg_tablespace", 1213),
    ("pg_type", 1247),
];

/// Replaces the column by its value.
pub(crate) fn replace_table_oids(query: &mut Query) {
    let SetExpr::Select(select) = &mut *query.body else { return };
    // A WITH query can have the name of a catalog.
    if query.with.is_some() {
        return;
    }

    for item in &mut select.projection {
        let (value, alias) = match &*item {
            SelectItem::UnnamedExpr(value) => (value, Ident::new(COLUMN)),
            SelectItem::ExprWithAlias { expr, alias } => (expr, alias.clone()),
            _ => continue,
        };
        if let Some(oid) = table_oid(value, &select.from) {
            let expr = build::cast(Expr::value(Value::Number(oid.to_string(), false)), DataType::Int(None));
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

/// The value of `value`, if it is the `tableoid` of a catalog that has a row in each result row.
fn table_oid(value: &Expr, from: &[TableWithJoins]) -> Option<i32> {
    let is_column = |name: &Ident| name.value.eq_ignore_ascii_case(COLUMN);
    let relation = match (value, from) {
        (Expr::Identifier(name), [only]) if is_column(name) && only.joins.is_empty() => &only.relation,
        (Expr::CompoundIdentifier(parts), _) => {
            let [qualifier, name] = &parts[..] else { return None };
            from.iter().flat_map(required_relations).find(|own| is_column(name) && is_named(own, qualifier))?
        }
        _ => return None,
    };

    let TableFactor::Table { name, args: None, .. } = relation else { return None };
    let name = name.to_string().to_lowercase();
    let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    CATALOGS.iter().find(|(catalog, _)| *catalog == name).map(|(_, oid)| *oid)
}

/// The relations that no outer join can replace by NULLs.
fn required_relations(table: &TableWithJoins) -> Vec<&TableFactor> {
    let mut required = vec![&table.relation];
    for join in &table.joins {
        match join.join_operator {
            JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                required.push(&join.relation)
            }
            JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => {}
            _ => required.clear(),
        }
    }
    required
}

fn is_named(relation: &TableFactor, qualifier: &Ident) -> bool {
    let TableFactor::Table { name, alias, .. } = relation else { return false };
    let own = alias.as_ref().map(|alias| &alias.name).or_else(|| name.0.last()?.as_ident());
    own.is_some_and(|own| own.value.eq_ignore_ascii_case(&qualifier.value))
}
