//! Replaces Daybook's syntax for time with ordinary SQL, because DataFusion does not know it.
//!
//! A window function in `FROM`, such as `TUMBLE(orders, at, INTERVAL '1 hour')`, becomes a subquery that adds the
//! columns `window_start` and `window_end`. `late_rows(t)` (the records that arrived too late for their window) and
//! `row_versions(t)` (the history of the rows) become names in internal schemas. `EMIT ON WINDOW CLOSE`, which omits a
//! row until its window has closed, becomes a filter on a special constant, which `crate::time` completes when the
//! query has a plan.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, Query, SetExpr, TableAlias, TableFactor,
    VisitMut,
};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use daybook_function::{SESSION_END, SESSION_START};
use daybook_text::is_keyword;

use super::parse_query;
use super::print::printed;
use crate::SqlError;
use crate::build::table_alias as alias;
use crate::rewrite::folded;
use crate::time::{EMIT_MARK, LATE_ROWS_SCHEMA, ROW_VERSIONS_SCHEMA, WINDOW_MARK};
use crate::walk::ast::{Pass, walk};

/// Each function with its arguments after the table.
const WINDOWS: [(&str, &str); 4] = [
    ("tumble", ", time_column, size [, offset]"),
    ("hop", ", time_column, slide, size"),
    ("cumulate", ", time_column, step, size"),
    ("session", " [PARTITION BY key, …], time_column, gap"),
];

/// The functions whose only argument is a table, each with the schema that stands for it.
const OF_TABLE: [(&str, &str); 2] = [("late_rows", LATE_ROWS_SCHEMA), ("row_versions", ROW_VERSIONS_SCHEMA)];

/// Replaces the words that the parser does not know. Returns whether the query needs [`expand`].
///
/// `SESSION(TABLE t PARTITION BY k, …)` becomes `SESSION(t, k, …)`, and `EMIT ON WINDOW CLOSE` becomes a locking clause
/// (`FOR SHARE OF …`), because the parser accepts that at the end of a query.
pub(super) fn replace_words(tokens: &mut Vec<TokenWithSpan>) -> bool {
    let is_window = |token: &Token| WINDOWS.iter().any(|(name, _)| is_keyword(token, name));
    let is_of_table = |token: &Token| OF_TABLE.iter().any(|(name, _)| is_keyword(token, name));
    if !tokens.iter().any(|word| is_window(&word.token) || is_of_table(&word.token) || is_keyword(&word.token, "EMIT"))
    {
        return false;
    }

    let words = Vec::from_iter(tokens.drain(..).filter(|word| !matches!(word.token, Token::Whitespace(_))));
    // For each open parenthesis, whether it has the arguments of a window.
    let mut open = Vec::new();
    let mut rest = &words[..];
    while let [word, ..] = rest {
        let sees = |keywords: &[&str]| {
            rest.len() >= keywords.len()
                && rest.iter().zip(keywords).all(|(word, keyword)| is_keyword(&word.token, keyword))
        };
        match word.token {
            Token::LParen => open.push(tokens.last().is_some_and(|name| is_window(&name.token))),
            Token::RParen => drop(open.pop()),
            _ => {}
        }

        let (count, replacement) = match open.last() {
            Some(true) if sees(&["TABLE"]) => (1, vec![]),
            Some(true) if sees(&["PARTITION", "BY"]) => (2, vec![Token::Comma]),
            _ if sees(&["EMIT", "ON", "WINDOW", "CLOSE"]) => {
                (4, ["FOR", "SHARE", "OF", EMIT_MARK].map(Token::make_keyword).into())
            }
            _ => (1, vec![word.token.clone()]),
        };
        tokens.extend(replacement.into_iter().map(|token| TokenWithSpan::new(token, word.span)));
        rest = &rest[count..];
    }
    true
}

pub(super) fn expand(tree: &mut impl VisitMut) -> Result<(), SqlError> {
    walk(tree, &mut Expander).break_value().map_or(Ok(()), Err)
}

struct Expander;

impl Pass for Expander {
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        mark_emit(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        expand_function(factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Wraps the query in a filter, which [`crate::time`] moves to the windows.
fn mark_emit(query: &mut Query) -> Result<(), SqlError> {
    if query.locks.pop_if(|lock| lock.of.as_ref().is_some_and(|name| name.to_string() == EMIT_MARK)).is_some() {
        let rows = derived(query.clone(), alias(Ident::new("emitted")));
        *query = select_from(&format!("SELECT * FROM t WHERE '{EMIT_MARK}' IS NOT NULL"), rows)?;
    }
    Ok(())
}

/// Replaces `factor` by a subquery if it calls one of [`WINDOWS`] or [`OF_TABLE`]. For example, `TUMBLE(orders, at,
/// size)` becomes `SELECT *, tumble(at, size) AS window_start, tumble_end(at, size) AS window_end FROM orders WHERE at
/// IS NOT NULL`.
fn expand_function(factor: &mut TableFactor) -> Result<(), SqlError> {
    let (name, arguments, given_alias) = match &*factor {
        TableFactor::Table { name, args: Some(list), alias, with_ordinality: false, .. } => (name, &list.args, alias),
        TableFactor::TableFunction { expr: Expr::Function(call), alias } => match &call.args {
            FunctionArguments::List(list) => (&call.name, &list.args, alias),
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    let name = name.to_string().to_lowercase();
    let own_schema = OF_TABLE.iter().find(|(known, _)| *known == name).map(|(_, schema)| *schema);
    let usage = match WINDOWS.iter().find(|(known, _)| *known == name) {
        // With three arguments, this is the ordinary function `hop(time, slide, size)`, which takes no table.
        Some(("hop", _)) if arguments.len() == 3 => return Ok(()),
        Some((_, usage)) => *usage,
        None if own_schema.is_some() => "",
        None => return Ok(()),
    };
    let misused =
        || SqlError::syntax(format!("invalid arguments of {name}")).with_hint(format!("write {name}(table{usage})"));

    let arguments = arguments.iter().map(value).collect::<Option<Vec<_>>>().ok_or_else(misused)?;
    let (source, others) = arguments.split_first().ok_or_else(misused)?;
    let table = table_name(source);
    let outer_alias = given_alias.clone().unwrap_or_else(|| alias(table.cloned().unwrap_or_else(|| Ident::new(&name))));

    let selects = match table.zip(own_schema) {
        Some((table, own_schema)) if others.is_empty() => {
            let schema = printed(&function_schema(own_schema, source));
            let table = printed(table);
            *factor = derived(parse_query(&format!("SELECT * FROM {schema}.{table} AS t"))?, outer_alias);
            return Ok(());
        }
        _ => selects(&name, others).ok_or_else(misused)?,
    };
    let mut query = match source {
        Expr::Subquery(query) => (**query).clone(),
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Function(_) => {
            parse_query(&format!("SELECT * FROM {}", printed(*source)))?
        }
        _ => return Err(misused()),
    };
    for select in selects {
        query = select_from(&select, derived(query, alias(table.unwrap_or(&outer_alias.name).clone())))?;
    }
    *factor = derived(query, outer_alias);
    Ok(())
}

/// The queries that add `window_start` and `window_end`. Each reads the one before it.
///
/// `t` stands for that input. The prefix `WINDOW_MARK` tells name resolution, which removes it, that the column
/// replaces an input column of the same name. Returns `None` if the arguments do not fit the function.
fn selects(name: &str, arguments: &[&Expr]) -> Option<Vec<String>> {
    let key_count = if name == "session" { arguments.len().checked_sub(2)? } else { 0 };
    let (keys, [time, lengths @ ..]) = arguments.split_at(key_count) else { return None };
    let time = printed(time_column(time)?);

    let all = format!("{time}, {}", list(lengths));
    let select = |start: String, end: String| {
        let bounds = format!("{start} AS {WINDOW_MARK}window_start, {end} AS {WINDOW_MARK}window_end");
        format!("SELECT *, {bounds} FROM t WHERE {time} IS NOT NULL")
    };
    Some(match (name, lengths) {
        ("tumble", [_] | [_, _]) => vec![select(format!("tumble({all})"), format!("tumble_end({all})"))],
        ("cumulate", [_, size]) => {
            vec![select(format!("tumble({time}, {})", printed(*size)), format!("unnest(cumulate({all}))"))]
        }
        ("hop", [_, size]) => vec![
            format!("SELECT *, hop({all}) AS {WINDOW_MARK}window_start FROM t"),
            format!("SELECT *, hop_end(window_start, {}) AS {WINDOW_MARK}window_end FROM t", printed(*size)),
        ],
        ("session", [Expr::Interval(_) | Expr::Value(_)]) => {
            let partition = if keys.is_empty() { String::new() } else { format!("PARTITION BY {}", list(keys)) };
            let bound = |function| format!("{function}({all}) OVER ({partition} ORDER BY {time})");
            vec![select(bound(SESSION_START), bound(SESSION_END))]
        }
        _ => return None,
    })
}

/// `at` or `DESCRIPTOR(at)`.
fn time_column(argument: &Expr) -> Option<&Expr> {
    match argument {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => Some(argument),
        Expr::Function(call) if is_named(&call.name, "descriptor") => match &call.args {
            FunctionArguments::List(list) if list.args.len() == 1 => time_column(value(&list.args[0])?),
            _ => None,
        },
        _ => None,
    }
}

fn is_named(name: &ObjectName, wanted: &str) -> bool {
    name.to_string().eq_ignore_ascii_case(wanted)
}

fn table_name(source: &Expr) -> Option<&Ident> {
    match source {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        _ => None,
    }
}

/// The schema of a function, followed by that of the table if the query names one.
fn function_schema(own: &str, table: &Expr) -> Ident {
    let schema = if let Expr::CompoundIdentifier(parts) = table { parts.iter().nth_back(1) } else { None };
    let suffix = schema.map(|schema| format!(".{}", folded(schema))).unwrap_or_default();
    Ident::with_quote('"', format!("{own}{suffix}"))
}

fn value(argument: &FunctionArg) -> Option<&Expr> {
    if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument { Some(value) } else { None }
}

/// The values with commas between them. `(a, b)` counts as two values.
fn list(values: &[&Expr]) -> String {
    let parts = values
        .iter()
        .flat_map(|value| if let Expr::Tuple(parts) = value { &parts[..] } else { std::slice::from_ref(*value) });
    Vec::from_iter(parts.map(printed)).join(", ")
}

/// Parses `select`, and replaces its only relation.
fn select_from(select: &str, relation: TableFactor) -> Result<Query, SqlError> {
    let mut query = parse_query(select)?;
    if let SetExpr::Select(select) = &mut *query.body
        && let [from] = &mut select.from[..]
    {
        from.relation = relation;
    }
    Ok(query)
}

fn derived(query: Query, alias: TableAlias) -> TableFactor {
    TableFactor::Derived { lateral: false, subquery: Box::new(query), alias: Some(alias), sample: None }
}
