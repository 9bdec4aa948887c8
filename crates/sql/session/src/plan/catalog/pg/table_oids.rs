//! The system column `tableoid` of the catalogs. It is the OID of the catalog itself, and is not a part of `*`.
//!
//! A tool selects it beside `oid` to identify an object. It is supported only in the outermost select list.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Ident, JoinOperator, Query, SelectItem, SetExpr, TableFactor, TableWithJoins, Value,
};
use daybook_query::build;

const COLUMN: &str = "tableoid";

pub(super) const PG_ATTRDEF: i32 = 2604;
pub(super) const PG_CLASS: i32 = 1259;
pub(super) const PG_EXTENSION: i32 = 3079;
pub(super) const PG_NAMESPACE: i32 = 2615;
pub(super) const PG_REWRITE: i32 = 2618;

/// The OIDs that the catalogs have in PostgreSQL.
const CATALOGS: [(&str, i32); 21] = [
    ("pg_am", 2601),
    ("pg_attrdef", PG_ATTRDEF),
    ("pg_attribute", 1249),
    ("pg_auth_members", 1261),
    ("pg_authid", 1260),
    ("pg_class", PG_CLASS),
    ("pg_constraint", 2606),
    ("pg_database", 1262),
    ("pg_default_acl", 826),
    ("pg_depend", 2608),
    ("pg_description", 2609),
    ("pg_extension", PG_EXTENSION),
    ("pg_index", 2610),
    ("pg_namespace", PG_NAMESPACE),
    ("pg_opclass", 2616),
    ("pg_policy", 3256),
    ("pg_rewrite", PG_REWRITE),
    ("pg_sequence", 2224),
    ("pg_tablespace", 1213),
    ("pg_trigger", 2620),
    ("pg_type", 1247),
];

/// The OID of the catalog `name`.
pub(crate) fn catalog_oid(name: &str) -> Option<i32> {
    CATALOGS.iter().find(|(catalog, _)| *catalog == name).map(|(_, oid)| *oid)
}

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
        if let Some(expr) = table_oid(value, &select.from) {
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

/// The value of `value`, if it is the `tableoid` of a catalog.
fn table_oid(value: &Expr, from: &[TableWithJoins]) -> Option<Expr> {
    let is_column = |name: &Ident| name.value.eq_ignore_ascii_case(COLUMN);
    match (value, from) {
        (Expr::Identifier(name), [only]) if is_column(name) && only.joins.is_empty() => constant_of(&only.relation),
        (Expr::CompoundIdentifier(parts), _) => {
            let [qualifier, name] = &parts[..] else { return None };
            let is_meant = |relation: &&TableFactor| is_column(name) && is_named(relation, qualifier);
            if let Some(relation) = from.iter().flat_map(required_relations).find(is_meant) {
                return constant_of(relation);
            }

            // Where an outer join has no row of the catalog, its `oid` is NULL, and so is `oid * 0 + constant`.
            let joined = from.iter().flat_map(|table| table.joins.iter().map(|join| &join.relation));
            let relation = from.iter().map(|table| &table.relation).chain(joined).find(is_meant)?;
            let oid = Expr::CompoundIdentifier(vec![qualifier.clone(), Ident::new("oid")]);
            let operation = |left, op, right| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
            let zero = operation(oid, BinaryOperator::Multiply, integer(0));
            Some(operation(zero, BinaryOperator::Plus, constant_of(relation)?))
        }
        _ => None,
    }
}

fn constant_of(relation: &TableFactor) -> Option<Expr> {
    let TableFactor::Table { name, args: None, .. } = relation else { return None };
    let name = name.to_string().to_lowercase();
    catalog_oid(name.strip_prefix("pg_catalog.").unwrap_or(&name)).map(integer)
}

fn integer(value: i32) -> Expr {
    build::cast(Expr::value(Value::Number(value.to_string(), false)), DataType::Int(None))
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
