//! `MERGE`. Each of its clauses becomes a write whose condition selects the rows of that clause.
//!
//! `WHEN MATCHED` is an `UPDATE … FROM` or a `DELETE … USING`, and `WHEN NOT MATCHED` is an `INSERT … SELECT … WHERE NOT EXISTS`.
//!
//! Only the first clause that fits a row may change it. So in `WHEN MATCHED AND s.gone THEN DELETE WHEN MATCHED THEN
//! UPDATE …`, the update gets the further condition `(s.gone) IS NOT TRUE`.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, TableWithJoins, Value as SqlValue, With};
use daybook_query::{SqlError, build, cut_as_of, parse_expression, parse_from_list, parse_with};
use daybook_text::TokenCursor;

use super::query::QueryStatement;
use super::write::{
    ConflictAction, Form, InsertSource, MergeInput, Modification, OnConflict, Overriding, Write, WriteAction, insert,
    parameters_in, parsed, until, update,
};

const NEXT_CLAUSE: &[&[&str]] = &[&["WHEN", "MATCHED"], &["WHEN", "NOT", "MATCHED"], &["RETURNING"]];
const ACTIONS: &[&[&str]] = &[&["THEN", "UPDATE"], &["THEN", "DELETE"], &["THEN", "INSERT"], &["THEN", "DO"]];
/// The most `WHEN` clauses. Each has a query, which repeats the conditions of the earlier ones.
const CLAUSES_MAX: usize = 32;

/// The rows to which a clause can apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Candidates {
    Matched,
    OnlyInSource,
    OnlyInTarget,
}

/// `target USING source ON condition`.
struct Join {
    target: Vec<TableWithJoins>,
    source: Vec<TableWithJoins>,
    condition: Expr,
}

/// Whether a statement that begins with `WITH` is a `MERGE`.
pub(super) fn follows_with(mut words: TokenCursor<'_>) -> bool {
    until(&mut words, &[&["MERGE", "INTO"], &["SELECT"]]);
    words.sees(&["MERGE", "INTO"])
}

/// Returns one write for each clause that is not `DO NOTHING`. Those that insert come last.
pub(super) fn parse(mut words: TokenCursor<'_>) -> Result<Vec<Write>, SqlError> {
    let tokens = words.remaining();
    let parameters = parameters_in(tokens);
    let with = until(&mut words, &[&["MERGE", "INTO"]]);
    let with: Option<With> = (!with.is_empty()).then(|| parsed(&words, with, parse_with)).transpose()?;
    words.expect_all(&["MERGE", "INTO"])?;
    words.accept(&["ONLY"]);

    let mut target = words.clone();
    let table = target.qualified_name()?;
    let alias = if target.accept(&["AS"]) || !target.sees(&["USING"]) { target.identifier()? } else { table.1.clone() };
    target.expect("USING")?;
    let join = Join::parse(&mut words)?;

    let mut writes = Vec::new();
    let mut earlier = Vec::<(Candidates, Option<Expr>)>::new();
    while earlier.is_empty() || !words.is_end() {
        if words.sees(&["RETURNING"]) {
            return Err(SqlError::unsupported("MERGE cannot have RETURNING").with_hint("use INSERT, UPDATE or DELETE"));
        }
        if earlier.len() == CLAUSES_MAX {
            return Err(SqlError::unsupported(format!("MERGE can have at most {CLAUSES_MAX} clauses")));
        }

        let at = words.position();
        let (candidates, own) = clause_head(&mut words)?;

        let mut conditions = Vec::new();
        for (_, condition) in earlier.iter().filter(|(other, _)| *other == candidates) {
            let unreachable =
                || SqlError::syntax("unreachable WHEN clause specified after unconditional WHEN clause").at(at);
            conditions.push(Expr::IsNotTrue(Box::new(nested(condition.clone().ok_or_else(unreachable)?))));
        }
        let repeated_input = (!writes.is_empty()).then(|| Box::new(join.input(candidates, conditions.clone())));
        conditions.extend(own.clone());
        earlier.push((candidates, own));

        let mut clause = TokenCursor::new(words.text, until(&mut words, NEXT_CLAUSE));
        let mut overriding = None;
        let action = match candidates {
            _ if clause.accept(&["DO", "NOTHING"]) => None,
            Candidates::OnlyInSource => Some(join.insertion(&mut clause, conditions, &mut overriding)?),
            _ => Some(join.modification(&mut clause, candidates, conditions)?),
        };
        clause.expect_end()?;

        writes.extend(action.map(|action| Write {
            with: with.clone(),
            alias: alias.clone(),
            overriding,
            is_merge: true,
            repeated_input,
            parameters: parameters.clone(),
            ..Write::new(table.clone(), action)
        }));
    }

    if writes.is_empty() {
        return Err(
            SqlError::unsupported("a MERGE must have a clause that is not DO NOTHING").with_hint("omit the statement")
        );
    }
    writes.sort_by_key(|write| matches!(write.action, WriteAction::Insert { .. }));
    Ok(writes)
}

/// Reads `WHEN [NOT] MATCHED [BY SOURCE | BY TARGET] [AND condition] THEN`.
fn clause_head(words: &mut TokenCursor<'_>) -> Result<(Candidates, Option<Expr>), SqlError> {
    words.expect("WHEN")?;
    let candidates = if words.accept(&["NOT", "MATCHED", "BY", "SOURCE"]) {
        Candidates::OnlyInTarget
    } else if words.accept(&["NOT", "MATCHED", "BY", "TARGET"]) || words.accept(&["NOT", "MATCHED"]) {
        Candidates::OnlyInSource
    } else {
        words.expect("MATCHED").map(|()| Candidates::Matched)?
    };

    let condition = words.accept(&["AND"]).then(|| until(words, ACTIONS));
    let condition = condition.map(|tokens| parsed(words, tokens, parse_expression)).transpose()?;
    words.expect("THEN").map(|()| (candidates, condition))
}

impl Join {
    fn parse(words: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let target = until(words, &[&["USING"]]);
        let target = parsed(words, target, parse_from_list)?;
        words.expect("USING")?;

        // The source can be a join, so the condition follows the last ON.
        let all = until(&mut words.clone(), NEXT_CLAUSE);
        let mut rest = TokenCursor::new(words.text, all);
        let mut source = None;
        loop {
            until(&mut rest, &[&["ON"]]);
            let before = &all[..all.len() - rest.remaining().len()];
            if !rest.accept(&["ON"]) {
                break;
            }
            source = Some(before);
        }
        until(words, NEXT_CLAUSE);

        let source = source.ok_or_else(|| words.unexpected("ON"))?;
        if cut_as_of(&mut words.text.to_owned(), source)?.is_some() {
            return Err(SqlError::unsupported("MERGE cannot have AS OF").with_hint("use INSERT … SELECT … AS OF"));
        }
        let condition = parsed(words, &all[source.len() + 1..], parse_expression)?;
        Ok(Self { target, source: parsed(words, source, parse_from_list)?, condition })
    }

    fn modification(
        &self,
        words: &mut TokenCursor<'_>,
        candidates: Candidates,
        conditions: Vec<Expr>,
    ) -> Result<WriteAction, SqlError> {
        let at = words.position();
        let written = match words.accept(&["DELETE"]) {
            true => Modification::default(),
            false => words.expect("UPDATE").and_then(|()| update(words))?,
        };
        if !written.from.is_empty() || written.condition.is_some() {
            return Err(SqlError::syntax("the UPDATE of a MERGE has neither FROM nor WHERE").at(at));
        }

        let MergeInput { from, condition } = self.input(candidates, conditions);
        Ok(WriteAction::Modify(Modification { from, condition: Some(Box::new(condition)), ..written }))
    }

    fn insertion(
        &self,
        words: &mut TokenCursor<'_>,
        conditions: Vec<Expr>,
        overriding: &mut Option<Overriding>,
    ) -> Result<WriteAction, SqlError> {
        let at = words.position();
        words.expect("INSERT")?;
        let (mut columns, values) = match insert(words, overriding)? {
            WriteAction::Insert {
                columns,
                source: InsertSource::Values(mut rows),
                conflict: OnConflict { action: ConflictAction::Fail, .. },
            } if rows.len() == 1 => (columns, rows.swap_remove(0)),
            _ => return Err(SqlError::syntax("the INSERT of a MERGE has VALUES with one row").at(at)),
        };

        // A column that the query lacks gets its default.
        let mut list = Vec::new();
        for value in &values {
            if !matches!(value.form, Form::Default) {
                list.push(build::item(nested(value.expression()?), &format!("pg_{}", list.len())));
            } else if let Some(columns) = columns.as_mut().filter(|columns| list.len() < columns.len()) {
                columns.remove(list.len());
            } else {
                list.clear();
                break;
            }
        }
        if list.is_empty() {
            return Err(SqlError::unsupported("in a MERGE, DEFAULT needs a list of columns, and one other value")
                .with_hint("name the columns, as in INSERT (a, b) VALUES (source.a, DEFAULT)")
                .at(at));
        }

        let MergeInput { from, condition } = self.input(Candidates::OnlyInSource, conditions);
        let source = InsertSource::Query(QueryStatement::of(build::select(list, from, Some(condition))));
        Ok(WriteAction::Insert { columns, source, conflict: OnConflict::default() })
    }

    /// Chooses the `candidates` that meet all `conditions`.
    fn input(&self, candidates: Candidates, conditions: Vec<Expr>) -> MergeInput {
        let (from, joined) = match candidates {
            Candidates::Matched => (self.source.clone(), self.condition.clone()),
            Candidates::OnlyInSource => (self.source.clone(), self.is_absent_from(&self.target)),
            Candidates::OnlyInTarget => (Vec::new(), self.is_absent_from(&self.source)),
        };
        MergeInput { from, condition: all_of(joined, conditions) }
    }

    /// True for a row of the other side that matches no row of `side`.
    fn is_absent_from(&self, side: &[TableWithJoins]) -> Expr {
        let list = vec![build::item(Expr::value(SqlValue::Boolean(true)), "pg_0")];
        let subquery = Box::new(build::select(list, side.to_vec(), Some(self.condition.clone())));
        Expr::Exists { subquery, negated: true }
    }
}

fn all_of(first: Expr, others: Vec<Expr>) -> Expr {
    others.into_iter().fold(nested(first), |all, next| Expr::BinaryOp {
        left: Box::new(all),
        op: BinaryOperator::And,
        right: Box::new(nested(next)),
    })
}

fn nested(expression: Expr) -> Expr {
    Expr::Nested(Box::new(expression))
}
