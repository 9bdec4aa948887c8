//! Rewrites the functions in `FROM` that return rows, such as `jsonb_each(x)`, into a form that DataFusion can plan.
//!
//! DataFusion's table functions accept only constants. So our versions of these functions return a list for each
//! column, and the call becomes an `unnest` of these lists, or a subquery. A join with an alias also becomes a
//! subquery.

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Function, FunctionArg, FunctionArgExpr, Ident, ObjectName, ObjectNamePart, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, TableFunctionArgs, TableWithJoins, UnaryOperator, Value,
};

use super::result_names::last;
use super::synonyms;
use crate::SqlError;
use crate::build::call;
use crate::parse::parse_query;
use crate::parse::print::printed;

/// Functions that return a list here but a set of rows in PostgreSQL.
const ROW_FUNCTIONS: &[&str] = &[
    "_pg_expandarray",
    "generate_series",
    "hop",
    "jsonb_array_elements",
    "json_array_elements",
    "jsonb_array_elements_text",
    "json_array_elements_text",
    "jsonb_object_keys",
    "jsonb_path_query",
    "json_object_keys",
    "regexp_matches",
    "regexp_split_to_table",
    "string_to_table",
    "generate_subscripts",
];

/// Rewrites one item of `FROM`. `is_maintained` is set for a materialized view, which cannot scan a table function, so
/// even `generate_series(1, 10)` becomes an `unnest` there.
pub(super) fn rewrite(factor: &mut TableFactor, is_maintained: bool) -> Result<(), SqlError> {
    if let Some(records) = records(factor) {
        *factor = records;
        return Ok(());
    }
    match factor {
        TableFactor::NestedJoin { alias, .. } => {
            if let Some(alias) = alias.take() {
                *factor = selected("*", factor.clone(), alias)?;
            }
        }
        // The parser takes `LATERAL unnest(…)` for an ordinary function.
        TableFactor::Function { name, args, alias, with_ordinality, .. } if last(name).as_deref() == Some("unnest") => {
            if let Some(array_exprs) = values(args) {
                let alias = alias.take();
                let with_ordinality = *with_ordinality;
                *factor = TableFactor::UNNEST {
                    array_exprs,
                    alias,
                    with_offset: false,
                    with_offset_alias: None,
                    with_ordinality,
                };
            }
        }
        _ => {}
    }
    if let TableFactor::UNNEST { array_exprs, alias, .. } = factor
        && array_exprs.len() == 1
    {
        alias.get_or_insert_with(|| table_alias("unnest"));
    }
    unnest(factor, is_maintained);
    name_series(factor);
    Ok(())
}

/// `(SELECT items FROM factor) AS alias`.
pub(super) fn selected(items: &str, factor: TableFactor, alias: TableAlias) -> Result<TableFactor, SqlError> {
    let lateral = can_read_left(&factor);
    let mut subquery = Box::new(parse_query(&format!("SELECT {items}"))?);
    if let SetExpr::Select(select) = &mut *subquery.body {
        select.from = vec![TableWithJoins { relation: factor, joins: vec![] }];
    }
    Ok(TableFactor::Derived { lateral, subquery, alias: Some(alias), sample: None })
}

/// Whether `factor` may refer to the relations before it.
fn can_read_left(factor: &TableFactor) -> bool {
    match factor {
        TableFactor::NestedJoin { table_with_joins: table, .. } => {
            can_read_left(&table.relation) || table.joins.iter().any(|join| can_read_left(&join.relation))
        }
        TableFactor::Table { args, .. } => {
            args.as_ref().is_some_and(|own| !values(&own.args).is_some_and(|own| own.iter().all(is_constant)))
        }
        TableFactor::Derived { lateral, .. } => *lateral,
        _ => true,
    }
}

fn is_constant(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(_)) || is_number(expr)
}

pub(super) fn table_alias(name: &str) -> TableAlias {
    TableAlias { explicit: true, name: Ident::with_quote('"', name), columns: vec![], at: None }
}

pub(super) fn is_row_function(name: &ObjectName) -> bool {
    let last = name.0.last().and_then(ObjectNamePart::as_ident);
    last.is_some_and(|name| ROW_FUNCTIONS.iter().any(|known| name.value.eq_ignore_ascii_case(known)))
}

/// Names the only column of a function in FROM after its alias: `g` in `generate_series(…) AS g`.
fn name_series(factor: &mut TableFactor) {
    let (name, alias) = match factor {
        TableFactor::UNNEST { array_exprs, alias, with_offset: false, with_ordinality: false, .. } => {
            if array_exprs.len() == 1
                && let Some(alias) = alias
                && alias.columns.is_empty()
            {
                alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
            }
            return;
        }
        TableFactor::Table { name, args: Some(_), alias, .. } | TableFactor::Function { name, alias, .. } => {
            (name, alias)
        }
        _ => return,
    };
    let own = name.0.last().map(ToString::to_string).unwrap_or_default().to_lowercase();
    let is_row_function = own != "generate_series" && is_row_function(name);
    if is_row_function || matches!(&*own, "events" | "records" | "range") {
        return;
    }
    let column = alias.as_ref().map_or_else(|| Ident::new(&own), |alias| alias.name.clone());
    let alias = alias.get_or_insert_with(|| table_alias(&own));
    if alias.columns.is_empty() {
        alias.columns.push(TableAliasColumnDef { name: column, data_type: None });
    }
}

/// `jsonb_array_elements(…) AS item`: `item`.
pub(super) fn name_of_elements(factor: &TableFactor) -> Option<String> {
    let (TableFactor::Table { name, args: Some(_), alias, .. } | TableFactor::Function { name, alias, .. }) = factor
    else {
        return None;
    };
    let is_elements = name.0.last()?.as_ident()?.value.to_lowercase().contains("_array_elements");
    alias.as_ref().filter(|alias| is_elements && alias.columns.is_empty()).map(|alias| alias.name.value.to_lowercase())
}

/// Rewrites `FROM f(…) AS x` as `FROM unnest(f(…)) AS x` if `f` returns a set but is not a table function here. WITH
/// ORDINALITY adds a parallel list.
fn unnest(factor: &mut TableFactor, is_maintained: bool) {
    let (name, mut lists, names, mut alias, is_numbered) = match factor {
        TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), alias, with_ordinality, .. }
        | TableFactor::Function { name, args, alias, with_ordinality, .. } => {
            let Some((name, lists, names)) = lists_of(name, args, *with_ordinality || is_maintained) else { return };
            (name, lists, names.to_vec(), alias.clone(), *with_ordinality)
        }
        TableFactor::UNNEST { array_exprs, alias, with_ordinality: true, .. } if !array_exprs.is_empty() => {
            ("unnest".to_owned(), array_exprs.clone(), vec!["unnest"; array_exprs.len()], alias.clone(), true)
        }
        _ => return,
    };
    if is_numbered {
        // Only the arrays of `unnest` can have different lengths.
        lists.push(row_numbers(if name == "unnest" { &lists } else { &lists[..1] }));
    }

    let has_names = alias.as_ref().is_some_and(|alias| !alias.columns.is_empty());
    if is_numbered || !has_names && (!names.is_empty() || alias.is_none()) {
        let has_alias = alias.is_some();
        let (table, mut columns) =
            alias.map_or_else(|| (Ident::new(name), vec![]), |alias| (alias.name, alias.columns));
        let one = [table.value.as_str()];
        // A single column takes the relation's name.
        let names = if names.len() > 1 || (!has_alias && !names.is_empty()) { &names[..] } else { &one[..] };
        let names = names.iter().copied().chain(is_numbered.then_some("ordinality"));
        columns.extend(names.skip(columns.len()).map(TableAliasColumnDef::from_name));
        alias = Some(TableAlias { explicit: true, name: table, columns, at: None });
    }
    *factor = TableFactor::UNNEST {
        array_exprs: lists,
        alias,
        with_offset: false,
        with_offset_alias: None,
        with_ordinality: false,
    };
}

/// The numbers from 1 to the length of the longest list.
fn row_numbers(lists: &[Expr]) -> Expr {
    let one = || Expr::value(Value::Number("1".to_owned(), false));
    let length = |list: &Expr| call("array_length", vec![list.clone(), one()]);
    let count = match lists {
        [list] => length(list),
        _ => call("greatest", lists.iter().map(length).collect()),
    };
    call("generate_series", vec![one(), synonyms::cast(count, DataType::BigInt(None))])
}

/// Returns a set-returning function's name, one list per column, and the column names.
fn lists_of(
    name: &ObjectName,
    args: &[FunctionArg],
    needs_list: bool,
) -> Option<(String, Vec<Expr>, &'static [&'static str])> {
    let own = name.0.last()?.as_ident()?.value.to_lowercase();
    let arguments = values(args)?;
    let list = |function: &str| call(function, arguments.clone());
    let (lists, names): (_, &[&str]) = match &*own {
        // With constant numeric arguments it is already a table function.
        "generate_series" if !needs_list && arguments.iter().all(is_number) => return None,
        "jsonb_each" | "json_each" | "jsonb_each_text" | "json_each_text" => {
            let keys = own.trim_end_matches("_text").replace("each", "object_keys");
            (vec![list(&keys), list(&own.replace("each", "object_values"))], &["key", "value"])
        }
        _ if !is_row_function(name) => return None,
        _ if own.contains("_array_elements") => (vec![list(&own)], &["value"]),
        _ => (vec![list(&own)], &[]),
    };
    Some((own, lists, names))
}

fn values(args: &[FunctionArg]) -> Option<Vec<Expr>> {
    let values = args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    });
    values.collect()
}

pub(super) fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Value(value) => matches!(value.value, Value::Number(..)),
        Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, expr } => is_number(expr),
        _ => false,
    }
}

/// `jsonb_to_recordset(x) AS t(a int, …)`: a row for each object of an array, and `jsonb_to_record` for one.
fn records(factor: &TableFactor) -> Option<TableFactor> {
    let (TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), alias: Some(alias), .. }
    | TableFactor::Function { name, args, alias: Some(alias), .. }) = factor
    else {
        return None;
    };
    let own = name.0.last()?.as_ident()?.value.to_lowercase();
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(json))] = &args[..] else { return None };
    let json = printed(json);
    let source = match own.split_once('_')? {
        (kind @ ("json" | "jsonb"), "to_recordset") => format!("{kind}_array_elements({json}) AS daybook_record"),
        (kind @ ("json" | "jsonb"), "to_record") => {
            format!("(SELECT {kind}_in({json})) AS daybook_record (daybook_record)")
        }
        _ => return None,
    };
    let columns = alias.columns.iter().map(|column| {
        let name = &column.name;
        let data_type = column.data_type.as_ref()?;

        let key = printed(&Expr::value(Value::SingleQuotedString(super::result_names::folded(name))));
        let record = "json_record(daybook_record.daybook_record)";
        let value = match data_type {
            DataType::JSON | DataType::JSONB => format!("nullif(({record} -> {key})::text, 'null')"),
            _ => format!("{record} ->> {key}"),
        };
        Some(format!("CAST({value} AS {}) AS {}", printed(data_type), printed(name)))
    });
    let columns = columns.collect::<Option<Vec<_>>>()?.join(", ");
    let subquery = parse_query(&format!("SELECT {columns} FROM {source}")).ok()?;
    let alias = Some(TableAlias { columns: vec![], ..alias.clone() });
    Some(TableFactor::Derived { lateral: true, subquery: Box::new(subquery), alias, sample: None })
}

pub(super) fn row_function(expr: &Expr) -> Option<&Function> {
    match expr {
        Expr::Function(function) if is_row_function(&function.name) => Some(function),
        _ => None,
    }
}
