//! Refuses the forms of a query that DataFusion's planner would accept, although PostgreSQL rejects them or gives them
//! another meaning. An example is a `WITH` query with `random()` that is read twice, whose references would get
//! different values. An error is better than a result that differs from PostgreSQL's without notice.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Cte, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
    GroupByExpr, JoinConstraint, JoinOperator, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor,
    TableWithJoins, Value, VisitMut,
};
use daybook_text::sqlstate;
use daybook_value::Locale;

use super::random_values::{self, is_random_call};
use super::result_names::{folded, last};
use super::set_returning_functions::row_function;
use crate::SqlError;
use crate::walk::ast::{EachRelation, Pass, visit_own_expressions, walk};

/// Ten times DataFusion's default.
const CENTROIDS_MAX: usize = 1000;
/// The limits of PostgreSQL.
const CUBE_ELEMENTS_MAX: usize = 12;
const GROUPING_SETS_MAX: usize = 4096;
const FEWER_SETS: &str = "list the combinations that you need in GROUPING SETS";

pub(super) fn refuse(query: &mut Query) -> Result<(), SqlError> {
    walk(query, &mut Invalid).break_value().map_or(Ok(()), Err)
}

struct Invalid;

impl Pass for Invalid {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        flow(check_query(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        flow(check_select(select))
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        flow(match factor {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                Err(SqlError::unsupported("TABLESAMPLE is not supported").with_hint("write WHERE random() < 0.1"))
            }
            TableFactor::NestedJoin { table_with_joins, .. } => check_names(std::slice::from_ref(table_with_joins)),
            _ => random_values::check_numbered(factor),
        })
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        flow(match expr {
            Expr::Function(function) => check_call(function),
            Expr::Case { .. } => refuse_sets(expr, "CASE"),
            Expr::IsJson { .. } => Err(SqlError::unsupported("IS JSON is not supported")),
            Expr::Collate { collation, .. }
                if !last(collation).is_some_and(|name| name == "default" || Locale::named(&name).is_some()) =>
            {
                Err(SqlError::unsupported(format!("collation {collation} is not supported")).with_hint(Locale::HINT))
            }
            Expr::Like { pattern, escape_char: None, .. } | Expr::ILike { pattern, escape_char: None, .. }
                if super::literals::string(pattern).is_some_and(|text| text.replace("\\\\", "").ends_with('\\')) =>
            {
                Err(SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, "LIKE pattern must not end with escape character"))
            }
            Expr::Value(value) if matches!(value.value, Value::HexStringLiteral(_)) => {
                Err(SqlError::unsupported("hexadecimal constants are not supported")
                    .with_hint("write a decimal number, or '\\x1f'::bytea"))
            }
            _ => random_values::check_quantified(expr),
        })
    }
}

fn flow(checked: Result<(), SqlError>) -> ControlFlow<SqlError> {
    checked.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

fn check_query(query: &mut Query) -> Result<(), SqlError> {
    // Where `FOR UPDATE` and `FOR SHARE` are allowed, they have been removed before planning (`row_locks.rs`).
    if !query.locks.is_empty() {
        return Err(crate::misplaced_lock());
    }
    check_random(query)?;
    refuse_sets(&mut query.order_by, "ORDER BY")?;
    if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind)
        && keys.iter().any(|key| super::literals::string(&key.expr).is_some())
    {
        return Err(
            SqlError::syntax("non-integer constant in ORDER BY").with_hint("put a column's name in double quotes")
        );
    }
    if let SetExpr::Values(values) = &mut *query.body {
        refuse_sets(values, "VALUES")?;
    }
    if matches!(*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_)) {
        return Err(SqlError::unsupported("a write cannot be inside a query, such as one of WITH")
            .with_hint("run the write with RETURNING as its own statement, in the same transaction"));
    }
    let Some(with) = query.with.as_mut().filter(|with| with.recursive) else { return Ok(()) };
    let names: Vec<_> = with.cte_tables.iter().map(|named| folded(&named.alias.name)).collect();
    for (at, named) in with.cte_tables.iter_mut().enumerate() {
        // The planner would read a table of that name.
        if let Some(later) = names[at + 1..].iter().find(|name| reads(&mut *named.query, name)) {
            return Err(SqlError::unsupported(format!("the WITH query \"{later}\" must be defined before it is read")));
        }
        check_recursion(named)?;
    }
    Ok(())
}

/// A WITH query is computed once for each reference, so each would get other random values.
fn check_random(query: &mut Query) -> Result<(), SqlError> {
    let mut random: Vec<String> = Vec::new();
    for named in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        let mut is_random = random.iter().any(|name| reads(&mut *named.query, name));
        crate::visit_expressions(&mut named.query, &mut |expr| {
            is_random |= is_random_call(expr);
        });
        random.extend(is_random.then(|| folded(&named.alias.name)));
    }
    random.into_iter().find(|name| references(query, name) > 1).map_or(Ok(()), |name| {
        Err(SqlError::unsupported(format!("the WITH query \"{name}\" has random values and can be read only once"))
            .with_hint("derive the values from a column, as in md5(id::text)"))
    })
}

fn check_select(select: &mut Select) -> Result<(), SqlError> {
    refuse_sets(&mut select.selection, "WHERE")?;
    refuse_sets(&mut select.having, "HAVING")?;
    refuse_sets(&mut select.distinct, "DISTINCT ON")?;
    if select.from.iter().flat_map(|table| &table.joins).any(|join| has_no_condition(&join.join_operator)) {
        return Err(SqlError::syntax("JOIN needs ON or USING").with_hint("write CROSS JOIN to combine all rows"));
    }
    check_names(&select.from)?;
    random_values::check_beside_sets(select)?;
    // The planner merges equal expressions, although a grouping set can contain one alias and omit the other.
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return Ok(()) };
    if !keys.iter().any(|key| matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_))) {
        return Ok(());
    }
    check_set_count(keys)?;

    let mut used = Vec::new();
    visit_own_expressions(keys, &mut |key| {
        for item in &select.projection {
            if let (SelectItem::ExprWithAlias { expr, alias }, Expr::Identifier(name)) = (item, &*key)
                && folded(alias) == folded(name)
            {
                if used.iter().any(|(value, other)| *value == expr && *other != alias) {
                    return Err(SqlError::unsupported(format!("grouping sets cannot use two aliases of {expr}"))
                        .with_hint("compute both columns in a subquery"));
                }
                used.push((expr, alias));
            }
        }
        Ok(())
    })
}

/// The planner lists all grouping sets, and cannot be interrupted meanwhile.
fn check_set_count(keys: &[Expr]) -> Result<(), SqlError> {
    let mut count = 1_usize;
    for key in keys {
        count = count.saturating_mul(match key {
            Expr::Cube(elements) if elements.len() > CUBE_ELEMENTS_MAX => {
                let message = format!("CUBE is limited to {CUBE_ELEMENTS_MAX} elements");
                return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message).with_hint(FEWER_SETS));
            }
            Expr::Cube(elements) => 1 << elements.len(),
            Expr::Rollup(elements) => elements.len() + 1,
            Expr::GroupingSets(sets) => sets.len(),
            _ => 1,
        });
    }

    if count > GROUPING_SETS_MAX {
        let message = format!("too many grouping sets present (maximum {GROUPING_SETS_MAX})");
        return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message).with_hint(FEWER_SETS));
    }
    Ok(())
}

fn has_no_condition(operator: &JoinOperator) -> bool {
    use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
    match operator {
        Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on) | FullOuter(on) => {
            *on == JoinConstraint::None
        }
        _ => false,
    }
}

fn check_names(tables: &[TableWithJoins]) -> Result<(), SqlError> {
    let mut names = Vec::new();
    tables.iter().for_each(|table| relation_names(table, &mut names));
    names.sort();
    if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_ALIAS,
            format!("table name \"{}\" specified more than once", pair[0]),
        )
        .with_hint("give one of them another name with AS"));
    }
    Ok(())
}

fn relation_names(table: &TableWithJoins, names: &mut Vec<String>) {
    for factor in table.joins.iter().map(|join| &join.relation).chain([&table.relation]) {
        match factor {
            TableFactor::NestedJoin { table_with_joins, alias: None } => relation_names(table_with_joins, names),
            TableFactor::NestedJoin { alias: Some(alias), .. }
            | TableFactor::Table { alias: Some(alias), .. }
            | TableFactor::Function { alias: Some(alias), .. }
            | TableFactor::UNNEST { alias: Some(alias), .. }
            | TableFactor::Derived { alias: Some(alias), .. } => names.push(folded(&alias.name)),
            TableFactor::Table { name, args: None, .. } if name.0.len() == 1 => names.extend(last(name)),
            _ => {}
        }
    }
}

fn check_call(function: &mut Function) -> Result<(), SqlError> {
    let name = last(&function.name).unwrap_or_default();
    if function.over.is_some()
        || matches!(&*name, "coalesce" | "count" | "min" | "max" | "sum" | "avg")
        || name.ends_with("_agg")
    {
        refuse_sets(&mut function.args, &name)?;
    }
    let FunctionArguments::List(list) = &function.args else { return Ok(()) };
    if name == "count" && list.args.is_empty() {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            "count(*) must be used to call a parameterless aggregate function",
        ));
    }
    // DataFusion's function allocates as many centroids as its last argument asks for.
    let values = 2 + usize::from(name.ends_with("_with_weight"));
    let has_centroids =
        name.starts_with("approx_percentile_cont") && list.args.len() + function.within_group.len() > values;
    let is_small = |count: &FunctionArg| count.to_string().parse().is_ok_and(|count: usize| count <= CENTROIDS_MAX);
    if has_centroids && !list.args.last().is_some_and(is_small) {
        let message = format!("the number of centroids must be a constant of at most {CENTROIDS_MAX}");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("omit the last argument"));
    }
    if name == "row" && list.args.is_empty() {
        return Err(SqlError::unsupported("a row must have at least one column"));
    }
    if matches!(&*name, "percentile_cont" | "percentile_disc") && function.within_group.is_empty() {
        let message = format!("WITHIN GROUP is required for ordered-set aggregate {name}");
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    if !function.within_group.is_empty() && !list.clauses.is_empty() {
        return Err(SqlError::syntax("cannot use multiple ORDER BY clauses with WITHIN GROUP"));
    }
    // With DISTINCT, each sort key must be an argument. DataFusion's planner ignores casts in that check, and so would
    // accept `array_agg(DISTINCT x::text ORDER BY x)`.
    if list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
        && let ([FunctionArg::Unnamed(FunctionArgExpr::Expr(value)), ..], [FunctionArgumentClause::OrderBy(keys)]) =
            (&list.args[..], &list.clauses[..])
        && keys.iter().any(|key| matches!(key.expr, Expr::Cast { .. }) != matches!(value, Expr::Cast { .. }))
    {
        return Err(SqlError::new(
            sqlstate::INVALID_COLUMN_REFERENCE,
            "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
        ));
    }
    Ok(())
}

/// A set-returning function would return an array in these constructs.
fn refuse_sets(node: &mut impl VisitMut, construct: &str) -> Result<(), SqlError> {
    visit_own_expressions(node, &mut |expr| match row_function(expr) {
        Some(function) => Err(SqlError::unsupported(format!(
            "the set-returning function {} is not allowed in {construct}",
            function.name
        ))
        .with_hint("call it in FROM")),
        None => Ok(()),
    })
}

fn check_recursion(named: &mut Cte) -> Result<(), SqlError> {
    let name = folded(&named.alias.name);
    let query = &mut *named.query;
    if (query.order_by.is_some() || query.limit_clause.is_some()) && reads(query, &name) {
        return Err(SqlError::unsupported("ORDER BY, LIMIT and OFFSET are not supported in a recursive query")
            .with_hint("put them in the query that reads it"));
    }
    let SetExpr::SetOperation { right, .. } = &mut *query.body else { return Ok(()) };
    let SetExpr::Select(select) = &mut **right else { return Ok(()) };
    for table in &mut select.from {
        let mut is_left = reads(&mut table.relation, &name);
        for join in &mut table.joins {
            let is_right = reads(&mut join.relation, &name);
            let is_optional = match join.join_operator {
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => is_right,
                JoinOperator::Right(_) | JoinOperator::RightOuter(_) => is_left,
                JoinOperator::FullOuter(_) => is_left || is_right,
                _ => false,
            };
            if is_optional {
                return Err(SqlError::new(
                    sqlstate::INVALID_RECURSION,
                    format!("recursive reference to query \"{name}\" must not appear within an outer join"),
                ));
            }
            is_left |= is_right;
        }
    }
    Ok(())
}

pub(crate) fn reads(node: &mut impl VisitMut, name: &str) -> bool {
    references(node, name) > 0
}

fn references(node: &mut impl VisitMut, name: &str) -> usize {
    let mut count = 0;
    let _ = walk(
        node,
        &mut EachRelation(&mut |relation| {
            count += usize::from(relation.0.len() == 1 && last(relation).as_deref() == Some(name))
        }),
    );
    count
}
