//! Builds the syntax trees of queries that no client has written, such as those that compute the rows of a write.
//!
//! Names are taken exactly, as if they were in quotes.

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, GroupByExpr, Ident, Join, JoinConstraint, JoinOperator, ObjectName, Query, Select, SelectFlavor,
    SelectItem, SetExpr, TableAlias, TableFactor, TableWithJoins, With,
};

/// `SELECT list FROM from WHERE condition`.
pub fn select(list: Vec<SelectItem>, from: Vec<TableWithJoins>, condition: Option<Expr>) -> Query {
    query_of(SetExpr::Select(Box::new(Select {
        select_token: AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection: list,
        exclude: None,
        into: None,
        from,
        lateral_views: Vec::new(),
        prewhere: None,
        selection: condition,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    })))
}

/// `query` after the clause `with`. A `WITH` clause of its own hides the names of that one.
pub fn after_with(with: Option<&With>, query: Query) -> Query {
    let Some(with) = with else { return query };
    let query = if query.with.is_some() { query_of(SetExpr::Query(Box::new(query))) } else { query };
    Query { with: Some(with.clone()), ..query }
}

/// `schema.name AS alias`.
pub fn table(schema: &str, name: &str, alias: &str) -> TableWithJoins {
    let relation = TableFactor::Table {
        name: ObjectName::from(vec![identifier(schema), identifier(name)]),
        alias: Some(table_alias(identifier(alias))),
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints: Vec::new(),
    };
    TableWithJoins { relation, joins: Vec::new() }
}

/// `(query) AS alias`.
pub fn subquery(query: Query, alias: &str) -> TableWithJoins {
    let alias = Some(table_alias(identifier(alias)));
    let relation = TableFactor::Derived { lateral: false, subquery: Box::new(query), alias, sample: None };
    TableWithJoins { relation, joins: Vec::new() }
}

/// `left JOIN right ON a = b AND …`, with one comparison for each pair.
pub fn join(
    mut left: TableWithJoins,
    right: TableWithJoins,
    pairs: impl Iterator<Item = (Expr, Expr)>,
) -> TableWithJoins {
    let operation = |left, op, right| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
    let comparisons = pairs.map(|(one, other)| operation(one, BinaryOperator::Eq, other));
    let condition = comparisons.reduce(|all, next| operation(all, BinaryOperator::And, next));

    let join_operator = JoinOperator::Join(condition.map_or(JoinConstraint::None, JoinConstraint::On));
    left.joins.push(Join { relation: right.relation, global: false, join_operator });
    left
}

/// `relation.name`.
pub fn column(relation: &str, name: &str) -> Expr {
    Expr::CompoundIdentifier(vec![identifier(relation), identifier(name)])
}

/// `CAST(value AS data_type)`.
pub fn cast(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, format: None }
}

/// `value AS alias`.
pub fn item(value: Expr, alias: &str) -> SelectItem {
    SelectItem::ExprWithAlias { expr: value, alias: identifier(alias) }
}

/// `name(arguments)`. Unlike the other names here, this one is not in quotes.
pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect();
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: vec![] }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: vec![],
    })
}

pub(crate) fn identifier(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

pub(crate) fn table_alias(name: Ident) -> TableAlias {
    TableAlias { explicit: true, name, columns: Vec::new(), at: None }
}

fn query_of(body: SetExpr) -> Query {
    Query {
        with: None,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}
