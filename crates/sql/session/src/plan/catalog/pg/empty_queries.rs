//! Simplifies the catalog queries of clients that read relations which are always empty.
//!
//! psql and other tools ask `pg_catalog` about features that Daybook does not have, sometimes with syntax that the
//! planner does not support. The answer is known without planning: no rows, or NULL for a subquery. So these parts of
//! the syntax tree are replaced by that answer.

use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, CaseWhen, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    ObjectNamePart, Query, Select, SetExpr, TableFactor, Value,
};
use daybook_query::{build, column_names, visit_expressions};

use super::empty;

/// Returns an empty query with the same columns if every SELECT in `query` starts from an always-empty relation.
pub(crate) fn nothing(query: &Query) -> Option<String> {
    if query.with.is_some() {
        return None;
    }
    let mut first = None;
    walk(&query.body, &mut first)?;
    let names = column_names(&first?.projection)?;
    let columns: Vec<_> = names.iter().map(|name| format!("NULL::text AS \"{}\"", name.replace('"', "\"\""))).collect();
    Some(format!("SELECT {} WHERE false", columns.join(", ")))
}

/// Replaces scalar subqueries and `ARRAY(…)` over always-empty relations with NULL. Clients correlate them in ways that
/// the planner does not support.
pub(crate) fn fill(query: &mut Query) {
    visit_expressions(query, &mut |expr| {
        let (subquery, data_type) = match expr {
            Expr::Subquery(query) => (&**query, DataType::Text),
            Expr::Function(function) => match &function.args {
                FunctionArguments::Subquery(query) if function.name.to_string().eq_ignore_ascii_case("array") => {
                    (&**query, DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(DataType::Text), None)))
                }
                _ => return,
            },
            Expr::Case { operand: None, conditions, else_result, .. } => {
                if let [CaseWhen { condition, result }] = &conditions[..]
                    && else_result.as_ref().is_none_or(|other| other.to_string() == "NULL")
                    && let Some(data_type) = type_of_lacking_details(condition, result)
                {
                    *expr = build::cast(Expr::value(Value::Null), data_type);
                }
                return;
            }
            // These columns hold the name of a function, and the OID 0 is written as `-`.
            Expr::BinaryOp { left, right, .. } => {
                if let Expr::Identifier(column) = &**left
                    && matches!(&*column.value, "typreceive" | "typsend")
                    && right.to_string() == "0"
                {
                    **right = Expr::value(Value::SingleQuotedString("-".to_owned()));
                }
                return;
            }
            _ => return,
        };
        if nothing(subquery).is_some() {
            *expr =
                Expr::Cast { kind: CastKind::Cast, expr: Box::new(Expr::value(Value::Null)), data_type, format: None };
        }
    });
}

/// A driver reads the base type of a domain, or the attributes of a composite type, with `CASE WHEN t.typtype = 'd' THEN
/// (subquery) END`. There are no such types. Returns a type for the NULL, which the driver must know without a lookup.
fn type_of_lacking_details(condition: &Expr, result: &Expr) -> Option<DataType> {
    let condition = matches!(result, Expr::Subquery(_)).then(|| condition.to_string())?;
    match condition.split_once('.')?.1 {
        "typtype = 'd'" => Some(DataType::Int(None)),
        "typtype = 'c'" => Some(DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(DataType::Text), None))),
        _ => None,
    }
}

fn walk<'a>(body: &'a SetExpr, first: &mut Option<&'a Select>) -> Option<()> {
    match body {
        SetExpr::Select(select) => {
            let TableFactor::Table { name, args, .. } = &select.from.first()?.relation else { return None };
            let name = name.0.last().and_then(ObjectNamePart::as_ident)?.value.to_lowercase();
            match args {
                None => empty::is_empty(&name),
                Some(args) => name == "pg_options_to_table" || name == "unnest" && args.args.iter().all(is_options),
            }
            .then_some(())?;
            first.get_or_insert(select);
            Some(())
        }
        SetExpr::SetOperation { left, right, .. } => {
            walk(left, first)?;
            walk(right, first)
        }
        SetExpr::Query(query) => walk(&query.body, first),
        _ => None,
    }
}

/// Whether `arg` refers to a relation's storage options, which are always empty.
fn is_options(arg: &FunctionArg) -> bool {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::CompoundIdentifier(path))) = arg else { return false };
    path.last().is_some_and(|column| column.value == "reloptions")
}
