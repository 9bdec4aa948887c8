//! The columns of PostgreSQL's catalogs whose subscripts start at 0.
//!
//! In Daybook, every array starts at 1. But tools read the first column of an index as `pg_index.indkey[0]`, and the first
//! letter of the name of a type as `pg_type.typname[0]`. So in a query that reads these catalogs, the positions in these
//! columns are shifted. The columns are recognized by their names.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, DataType, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, Query, SelectItem,
    SetExpr, Subscript, TableFactor, TableWithJoins, Value,
};

use super::arguments;
use super::result_names::{folded, last};
use crate::SqlError;
use crate::build::call;
use crate::walk::ast::{EachRelation, Pass, walk};

/// The columns of `pg_index` that have the type `int2vector` or `oidvector`.
const VECTORS: [&str; 4] = ["indkey", "indcollation", "indclass", "indoption"];

/// Gives the vectors in the result of `query` their text form, which is `1 2` instead of `{1,2}`. Returns the names of the
/// result columns that have the type `int2vector`.
pub fn print_catalog_vectors(query: &mut Query) -> Vec<String> {
    let mut int2_vectors = Vec::new();
    let SetExpr::Select(select) = &*query.body else { return int2_vectors };
    let is_listed = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. } => is_vector_column(value),
        _ => false,
    };
    if !select.projection.iter().any(is_listed) || !reads(query, "pg_index") {
        return int2_vectors;
    }

    let SetExpr::Select(select) = &mut *query.body else { return int2_vectors };
    for item in &mut select.projection {
        let (value, alias) = match &*item {
            SelectItem::UnnamedExpr(value) => (value, column_name(value).map(Ident::new)),
            SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.clone())),
            _ => continue,
        };
        // A subquery can give the unnested elements the name of their vector, so the column must come from the catalog itself.
        if let Some(alias) = alias.filter(|_| is_vector_column(value) && is_of_table(value, &select.from)) {
            if matches!(column_name(value).as_deref(), Some("indkey" | "indoption")) {
                int2_vectors.push(folded(&alias));
            }
            *item = SelectItem::ExprWithAlias { expr: printed(value), alias };
        }
    }
    int2_vectors
}

pub(super) fn shift_positions(query: &mut Query) {
    if reads(query, "pg_index") || reads(query, "pg_type") {
        let _ = walk(query, &mut Shift);
    }
}

struct Shift;

impl Pass for Shift {
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let (name, args) = match factor {
            TableFactor::Table { name, args: Some(list), .. } => (name, &mut list.args),
            TableFactor::Function { name, args, .. } => (name, args),
            _ => return ControlFlow::Continue(()),
        };
        if last(name).as_deref() == Some("generate_subscripts")
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(vector)), _] = &args[..]
            && is_vector(vector)
        {
            let bounds = [number(0), shifted(call("cardinality", vec![vector.clone()]), BinaryOperator::Minus)];
            *args = bounds.map(|bound| FunctionArg::Unnamed(FunctionArgExpr::Expr(bound))).into();
            *name = ObjectName::from(vec![Ident::new("generate_series")]);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::CompoundFieldAccess { root, access_chain } => {
                let [AccessExpr::Subscript(subscript)] = &mut access_chain[..] else {
                    return ControlFlow::Continue(());
                };
                if is_vector(root) {
                    shift_subscript(subscript);
                } else if let (Some("typname"), Subscript::Index { index }) = (column_name(root).as_deref(), subscript)
                {
                    let position = shifted(index.clone(), BinaryOperator::Plus);
                    *expr = call("substr", vec![(**root).clone(), position, number(1)]);
                }
            }
            Expr::Function(function) => {
                let returns_position = matches!(
                    last(&function.name).as_deref(),
                    Some("generate_subscripts" | "array_lower" | "array_upper" | "array_position")
                );
                if returns_position && arguments::values(function).first().is_some_and(|first| is_vector(first)) {
                    *expr = shifted(expr.clone(), BinaryOperator::Minus);
                }
            }
            Expr::Cast { expr: value, data_type: DataType::Text, .. } if is_vector_column(value) => {
                **value = printed(value);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn shift_subscript(subscript: &mut Subscript) {
    let positions = match subscript {
        Subscript::Index { index } => vec![index],
        Subscript::Slice { lower_bound, upper_bound, .. } => lower_bound.iter_mut().chain(upper_bound).collect(),
    };
    for position in positions {
        *position = shifted(position.clone(), BinaryOperator::Plus);
    }
}

fn reads(query: &mut Query, catalog: &str) -> bool {
    let mut is_read = false;
    let _ = walk(query, &mut EachRelation(&mut |name: &ObjectName| is_read |= last(name).as_deref() == Some(catalog)));
    is_read
}

/// Whether the column `value` can belong to the catalog `pg_index` in `from`.
fn is_of_table(value: &Expr, from: &[TableWithJoins]) -> bool {
    let qualifier = match value {
        Expr::CompoundIdentifier(parts) => parts.iter().rev().nth(1).map(folded),
        _ => None,
    };
    let joined = from.iter().flat_map(|table| table.joins.iter().map(|join| &join.relation));
    from.iter().map(|table| &table.relation).chain(joined).any(|factor| {
        let TableFactor::Table { name, alias, .. } = factor else { return false };
        let own = alias.as_ref().map(|alias| folded(&alias.name)).or_else(|| last(name));
        last(name).as_deref() == Some("pg_index") && (qualifier.is_none() || qualifier == own)
    })
}

/// A cast to an array keeps the positions.
fn is_vector(value: &Expr) -> bool {
    match value {
        Expr::Nested(inner) | Expr::Cast { expr: inner, data_type: DataType::Array(_), .. } => is_vector(inner),
        _ => is_vector_column(value),
    }
}

fn is_vector_column(value: &Expr) -> bool {
    column_name(value).is_some_and(|name| VECTORS.contains(&name.as_str()))
}

fn column_name(value: &Expr) -> Option<String> {
    match value {
        Expr::Identifier(name) => Some(folded(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(folded),
        _ => None,
    }
}

fn printed(vector: &Expr) -> Expr {
    call("array_to_string", vec![vector.clone(), Expr::value(Value::SingleQuotedString(" ".to_owned()))])
}

/// `position + 1` or `position - 1`.
fn shifted(position: Expr, op: BinaryOperator) -> Expr {
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(position), op, right: Box::new(number(1)) }))
}

fn number(value: u8) -> Expr {
    Expr::value(Value::Number(value.to_string(), false))
}
