//! Finds the rows that `FOR UPDATE` and `FOR SHARE` lock. A lock in Daybook is the primary key of a row, which the
//! transaction remembers so that its commit can detect a conflicting change.
//!
//! A plan has no node that locks. Instead, each `SELECT` with such a clause becomes a *keyed query*, which also returns the
//! primary keys of its locked tables: `SELECT seats FROM shows FOR UPDATE` becomes `SELECT seats, shows.id FROM shows`.
//!
//! The outermost keyed query gives the result of the statement, so exactly the returned rows are locked. A subquery or a `WITH`
//! query runs a second time, by itself and at the same snapshot. It must then return the same rows. So if it has `LIMIT`, the
//! keys are added to its `ORDER BY`, and it is refused if anything else can choose other rows.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, LockClause, LockType, ObjectName, ObjectNamePart, OrderBy, OrderByExpr, OrderByKind,
    OrderByOptions, Query, SetExpr, TableFactor, TableWithJoins, With,
};
use daybook_text::sqlstate;

use crate::build::{self, identifier, table_alias};
use crate::rewrite::{check_copied, folded};
use crate::walk::ast::{Pass, walk};
use crate::{SqlError, WRITTEN_SCHEMA};

/// In the internal schema of a write, this and the name of a table mean the rows that its policies let the user lock.
pub const LOCKED_PREFIX: &str = "locked ";

/// The queries that a statement with locking clauses runs.
#[derive(Debug)]
pub struct RowLocks {
    /// Gives the result of the statement.
    pub outer: KeyedQuery,
    pub inner: Vec<KeyedQuery>,
}

/// A query whose last columns are the keys of `tables`, in that order.
#[derive(Debug)]
pub struct KeyedQuery {
    pub query: Query,
    pub tables: Vec<LockedTable>,
}

#[derive(Debug)]
pub struct LockedTable {
    /// The stored name.
    pub name: String,
    pub is_exclusive: bool,
}

/// What a locking clause must know about a table.
#[derive(Debug)]
pub struct LockableTable {
    /// The stored name.
    pub name: String,
    /// The position and the name of each column of the key.
    pub key: Vec<(usize, String)>,
    pub has_policies: bool,
}

/// Gets the schema and the name of a relation. Returns `None` if its rows need no lock, and fails if they cannot be locked.
type FindTable<'a> = &'a mut dyn FnMut(Option<&str>, &str) -> Result<Option<LockableTable>, SqlError>;

/// Removes the locking clauses from `query`. Returns `None` if it has none.
pub fn take_row_locks(query: &mut Query, find: FindTable<'_>) -> Result<Option<RowLocks>, SqlError> {
    if count_queries(query, |each| !each.locks.is_empty()) == 0 {
        return Ok(None);
    }

    let mut taker = Taker { find, enclosing: Vec::new(), keyed: Vec::new() };
    walk(query, &mut taker).break_value().map_or(Ok(()), Err)?;
    let outer = taker.keyed.pop().expect("the outermost query is added last");
    Ok(Some(RowLocks { outer, inner: taker.keyed }))
}

/// The error for a locking clause in a query that no transaction runs.
pub fn misplaced_lock() -> SqlError {
    not_allowed("in a view, a function, a policy, a subscription or EXPLAIN ANALYZE")
        .with_hint("lock the rows with a SELECT in your transaction")
}

struct Taker<'a> {
    find: FindTable<'a>,
    /// The queries around the current node, outermost first.
    enclosing: Vec<Enclosing>,
    keyed: Vec<KeyedQuery>,
}

#[derive(Default)]
struct Enclosing {
    /// Has the `WITH` queries that the current node can read.
    with: Option<With>,
    tables: Vec<LockedTable>,
    /// The columns of the keys of `tables`.
    keys: Vec<Expr>,
}

impl Pass for Taker<'_> {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        self.enter(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        self.leave(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl Taker<'_> {
    /// Visits the `WITH` queries one by one, so that each sees only the earlier ones, and then applies the locking
    /// clauses of `query`. The `WITH` clause stays in `enclosing` until [`Self::leave`], so the walk does not visit it
    /// again.
    fn enter(&mut self, query: &mut Query) -> Result<(), SqlError> {
        let mut with = query.with.take();
        let is_recursive = with.as_ref().is_some_and(|with| with.recursive);
        let named = with.as_mut().map(|with| std::mem::take(&mut with.cte_tables)).unwrap_or_default();
        self.enclosing.push(Enclosing { with, ..Enclosing::default() });

        for mut each in named {
            if is_recursive && count_queries(&mut each.query, |inner| !inner.locks.is_empty()) > 0 {
                return Err(not_allowed("in WITH RECURSIVE"));
            }
            walk(&mut *each.query, self).break_value().map_or(Ok(()), Err)?;
            if let Some(with) = &mut self.current().with {
                with.cte_tables.push(each);
            }
        }

        let clauses = std::mem::take(&mut query.locks);
        if clauses.is_empty() { Ok(()) } else { self.lock_body(&mut query.body, clauses) }
    }

    fn lock_body(&mut self, body: &mut SetExpr, clauses: Vec<LockClause>) -> Result<(), SqlError> {
        if let Some(option) = clauses.iter().find_map(|clause| clause.nonblock.as_ref()) {
            return Err(SqlError::unsupported(format!("{option} is not supported"))
                .with_detail("a lock takes effect at the commit, so a statement cannot know which rows are locked")
                .with_hint(
                    "omit it, and run the transaction again after SQLSTATE 40001; for a queue, use a share group",
                ));
        }

        let select = match body {
            SetExpr::Select(select) => select,
            SetExpr::Query(inner) => {
                inner.locks.extend(clauses);
                return Ok(());
            }
            SetExpr::Values(_) => return Ok(()),
            _ => return Err(not_allowed("with UNION, INTERSECT, EXCEPT or TABLE")),
        };
        let is_grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        if select.distinct.is_some() || is_grouped || select.having.is_some() {
            return Err(not_allowed("with DISTINCT, GROUP BY or HAVING"));
        }

        let mut factors = Vec::new();
        select.from.iter_mut().for_each(|from| add_factors(from, &mut factors));
        let names = Vec::from_iter(factors.iter().map(|factor| name_of(factor).map(|name| folded(&name))));
        let is_named = |clause: &LockClause, name: &Option<String>| {
            clause.of.as_ref().is_some_and(|of| parts_of(of).as_slice() == name.as_slice())
        };
        let mut unknown = clauses.iter().filter(|clause| !names.iter().any(|name| is_named(clause, name)));
        if let Some(of) = unknown.find_map(|clause| clause.of.as_ref()) {
            let message = format!("relation {of} in a locking clause is not in the FROM clause");
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
        }

        for (factor, name) in factors.into_iter().zip(&names) {
            let own = Vec::from_iter(clauses.iter().filter(|clause| clause.of.is_none() || is_named(clause, name)));
            if own.is_empty() {
                continue;
            }
            let is_exclusive = own.iter().any(|clause| clause.lock_type == LockType::Update);
            if !self.lock_factor(factor, is_exclusive)? && own.iter().any(|clause| clause.of.is_some()) {
                return Err(not_allowed("for a function or a reference to a WITH query"));
            }
        }
        Ok(())
    }

    /// Returns false for a function or a reference to a `WITH` query. As in PostgreSQL, a clause does not apply to those.
    fn lock_factor(&mut self, factor: &mut TableFactor, is_exclusive: bool) -> Result<bool, SqlError> {
        let qualifier = name_of(factor);
        let (name, alias) = match factor {
            TableFactor::Derived { subquery, .. } => {
                let lock_type = if is_exclusive { LockType::Update } else { LockType::Share };
                subquery.locks.push(LockClause { lock_type, of: None, nonblock: None });
                return Ok(true);
            }
            TableFactor::Table { name, args: None, alias, version: None, .. } => (name, alias),
            TableFactor::Table { args: None, .. } => return Err(not_allowed("with FOR SYSTEM_TIME")),
            TableFactor::Table { name, .. }
                if parts_of(name).iter().any(|part| part == "records" || part == "events") =>
            {
                return Err(not_allowed("for records() and events()"));
            }
            _ => return Ok(false),
        };

        let parts = parts_of(name);
        let Some(((own_name, schemas), qualifier)) = parts.split_last().zip(qualifier) else { return Ok(false) };
        let mut named = self.enclosing.iter().flat_map(|query| &query.with).flat_map(|with| &with.cte_tables);
        if schemas.is_empty() && named.any(|each| folded(&each.alias.name) == *own_name) {
            return Ok(false);
        }
        let Some(table) = (self.find)(schemas.last().map(String::as_str), own_name)? else { return Ok(true) };

        for (at, column) in &table.key {
            let renamed = alias.as_ref().and_then(|alias| alias.columns.get(*at));
            let column = renamed.map_or_else(|| identifier(column), |renamed| renamed.name.clone());
            self.current().keys.push(Expr::CompoundIdentifier(vec![qualifier.clone(), column]));
        }
        // Row policies can allow reading a row but not locking it. So the query reads an internal relation instead,
        // which has only the rows that may be locked.
        if table.has_policies {
            let locked = format!("{LOCKED_PREFIX}{}", table.name);
            *name = ObjectName::from(vec![identifier(WRITTEN_SCHEMA), identifier(&locked)]);
            alias.get_or_insert_with(|| table_alias(qualifier));
        }
        self.current().tables.push(LockedTable { name: table.name, is_exclusive });
        Ok(true)
    }

    /// Builds the keyed query for `query`, unless that is a subquery without locks. It must run by itself, so it gets
    /// the `WITH` clauses of all enclosing queries.
    fn leave(&mut self, query: &mut Query) -> Result<(), SqlError> {
        let Enclosing { with, tables, keys } = self.enclosing.pop().unwrap_or_default();
        query.with = with;
        let is_inner = !self.enclosing.is_empty();
        if is_inner && tables.is_empty() {
            return Ok(());
        }
        if is_inner && is_limited(query) {
            // Further sort keys would change which rows are tied.
            if query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) {
                return Err(not_allowed("in a subquery that has both OFFSET and WITH TIES"));
            }
            break_ties(query, &keys);
        }

        let mut keyed = query.clone();
        if let SetExpr::Select(select) = &mut *keyed.body {
            let items = keys.into_iter().enumerate().map(|(at, key)| build::item(key, &format!("pg_key_{at}")));
            select.projection.extend(items);
        }
        for outer in self.enclosing.iter().rev() {
            keyed = build::after_with(outer.with.as_ref().filter(|with| !with.cte_tables.is_empty()), keyed);
        }

        // An inner query runs twice, so both runs must choose the same rows.
        let own_limits = usize::from(is_limited(query));
        if is_inner && (check_copied(&mut keyed).is_err() || count_queries(&mut keyed, is_limited) > own_limits) {
            return Err(not_allowed("in a subquery that depends on random() or on the LIMIT of another subquery")
                .with_hint("lock the rows with a separate SELECT"));
        }
        self.keyed.push(KeyedQuery { query: keyed, tables });
        Ok(())
    }

    fn current(&mut self) -> &mut Enclosing {
        self.enclosing.last_mut().expect("a query has been entered")
    }
}

fn add_factors<'a>(from: &'a mut TableWithJoins, factors: &mut Vec<&'a mut TableFactor>) {
    for factor in std::iter::once(&mut from.relation).chain(from.joins.iter_mut().map(|join| &mut join.relation)) {
        match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => add_factors(table_with_joins, factors),
            other => factors.push(other),
        }
    }
}

/// The name by which the other clauses of its query refer to `factor`.
fn name_of(factor: &TableFactor) -> Option<Ident> {
    match factor {
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            Some(alias.name.clone())
        }
        TableFactor::Table { name, .. } => name.0.last()?.as_ident().cloned(),
        _ => None,
    }
}

fn parts_of(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(ObjectNamePart::as_ident).map(folded).collect()
}

/// Whether the order of rows that compare as equal can decide which of them `query` returns.
fn is_limited(query: &Query) -> bool {
    query.limit_clause.is_some() || query.fetch.as_ref().is_some_and(|fetch| !fetch.with_ties)
}

fn break_ties(query: &mut Query, keys: &[Expr]) {
    let unordered = || OrderBy { kind: OrderByKind::Expressions(Vec::new()), interpolate: None };
    if let OrderByKind::Expressions(order) = &mut query.order_by.get_or_insert_with(unordered).kind {
        let ascending =
            |key: &Expr| OrderByExpr { expr: key.clone(), options: OrderByOptions::default(), with_fill: None };
        order.extend(keys.iter().map(ascending));
    }
}

/// How many of `query` and its subqueries pass `test`.
fn count_queries(query: &mut Query, test: fn(&Query) -> bool) -> usize {
    struct Counter(fn(&Query) -> bool, usize);

    impl Pass for Counter {
        fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
            self.1 += usize::from(self.0(query));
            ControlFlow::Continue(())
        }
    }

    let mut counter = Counter(test, 0);
    let _ = walk(query, &mut counter);
    counter.1
}

fn not_allowed(place: &str) -> SqlError {
    SqlError::unsupported(format!("FOR UPDATE and FOR SHARE are not allowed {place}"))
}
