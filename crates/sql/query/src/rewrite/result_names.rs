//! Names the columns of a result as PostgreSQL does: `count(*)` is `count`, and `1 + 1` is `?column?`. Applications
//! read columns by these names.
//!
//! PostgreSQL allows two columns with one name, but DataFusion does not. So a repeated name gets a *mark*, an invisible
//! character with a number, which is removed before a client sees the name.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{CastKind, Expr, Ident, ObjectName, ObjectNamePart, Query, SelectItem, SetExpr};

/// Separates a repeated name of a column or a relation from the number that makes it unique, as DataFusion requires.
const MARK: char = '\u{1}';

/// The column name reported to the client.
pub fn output_name(name: &str) -> &str {
    name.split(MARK).next().unwrap_or(name)
}

/// Removes the marks from the names in `message`, including that of an internal schema.
pub fn without_marks(message: &str) -> String {
    let message = message.replace('\0', "");
    let mut parts = message.split(MARK);
    let first = parts.next().into_iter();
    first.chain(parts.map(|part| part.trim_start_matches(|own: char| own.is_ascii_digit()))).collect()
}

/// Names each column of a SELECT and marks duplicates. With `may_repeat`, assumes that a wildcard can expand to any
/// name.
pub(super) fn name_columns(projection: &mut [SelectItem], may_repeat: bool) {
    let is_wildcard = |item: &SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
    let has_wildcard = may_repeat && projection.iter().any(is_wildcard);
    let several = projection.len() > 1;
    let mut taken = HashSet::new();
    for (at, item) in projection.iter_mut().enumerate() {
        let (expr, name, named) = match item {
            SelectItem::UnnamedExpr(expr) => {
                let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                (expr.clone(), figure(expr).unwrap_or_else(|| "?column?".to_owned()), is_column)
            }
            SelectItem::ExprWithAlias { expr, alias } => (expr.clone(), folded(alias), true),
            _ => continue,
        };
        let is_new = taken.insert(name.clone()) && !(has_wildcard && several && named);
        if is_new && named {
            continue;
        }
        let name = if is_new { name } else { marked(&name, at) };
        *item = SelectItem::ExprWithAlias { expr, alias: Ident::with_quote('"', name) };
    }
}

/// The names of a SELECT's columns; `None` if there are wildcards among them.
pub fn column_names(projection: &[SelectItem]) -> Option<Vec<String>> {
    let name = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) => Some(figure(expr).unwrap_or_else(|| "?column?".to_owned())),
        SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
        _ => None,
    };
    projection.iter().map(name).collect()
}

/// A unique name for the column at position `at` that is reported as `name`.
pub(super) fn marked(name: &str, at: usize) -> String {
    format!("{name}{MARK}{at}")
}

/// The name that an identifier means: in lower case, unless it is in quotes.
pub(crate) fn folded(ident: &Ident) -> String {
    if ident.quote_style.is_some() { ident.value.clone() } else { ident.value.to_lowercase() }
}

pub(super) fn last(name: &ObjectName) -> Option<String> {
    name.0.last().and_then(ObjectNamePart::as_ident).map(folded)
}

/// The name that an expression gives its column, if it gives one.
fn figure(expr: &Expr) -> Option<String> {
    let fixed = |name: &str| Some(name.to_owned());
    match expr {
        Expr::Identifier(ident) => Some(folded(ident)),
        Expr::CompoundIdentifier(parts) => parts.last().map(folded),
        Expr::CompoundFieldAccess { root, .. } => figure(root),
        Expr::Function(function) => last(&function.name),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => figure(inner),
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. } => {
            figure(expr).or_else(|| Some(type_name(&data_type.to_string())))
        }
        Expr::TypedString(string) => Some(type_name(&string.data_type.to_string())),
        Expr::Interval(_) => fixed("interval"),
        Expr::Case { else_result, .. } => {
            else_result.as_deref().and_then(figure).filter(|name| name != "?column?").or_else(|| fixed("case"))
        }
        Expr::Extract { .. } => fixed("extract"),
        Expr::Substring { .. } => fixed("substring"),
        Expr::Position { .. } => fixed("position"),
        Expr::Overlay { .. } => fixed("overlay"),
        Expr::Trim { .. } => fixed("btrim"),
        Expr::Ceil { .. } => fixed("ceil"),
        Expr::Floor { .. } => fixed("floor"),
        Expr::AtTimeZone { .. } => fixed("timezone"),
        Expr::Array(_) => fixed("array"),
        Expr::Exists { .. } => fixed("exists"),
        Expr::Subquery(query) => of_query(query),
        _ => None,
    }
}

fn of_query(query: &Query) -> Option<String> {
    let SetExpr::Select(select) = &*query.body else { return None };
    match select.projection.first()? {
        SelectItem::UnnamedExpr(expr) => figure(expr),
        SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
        _ => None,
    }
}

/// PostgreSQL's internal name for a type.
fn type_name(sql: &str) -> String {
    let bare = sql.split('(').next().unwrap_or(sql).trim().to_lowercase();
    match bare.as_str() {
        "int" | "integer" => "int4",
        "bigint" => "int8",
        "smallint" => "int2",
        "real" => "float4",
        "double precision" | "double" | "float" => "float8",
        "decimal" | "dec" => "numeric",
        "boolean" => "bool",
        "character varying" => "varchar",
        "timestamp with time zone" => "timestamptz",
        "timestamp without time zone" => "timestamp",
        "character" | "char" => "bpchar",
        other => other,
    }
    .to_owned()
}
