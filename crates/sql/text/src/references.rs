//! Finds the names of relations and functions in the tokens of a query. A view is stored as it was written, so after an
//! input was renamed, `SHOW CREATE` must replace that name in the text. Working on tokens keeps the layout and the
//! comments, which a syntax tree would lose.
//!
//! The planner finds the names in the syntax tree instead. For a policy, whose printed text is planned, both must agree.

use std::collections::BTreeMap;
use std::ops::Range;

use sqlparser::keywords::RESERVED_FOR_COLUMN_ALIAS;

use crate::{SpannedToken, Token, TokenCursor, is_keyword};

pub(crate) const QUERY_STARTS: [&str; 3] = ["SELECT", "WITH", "VALUES"];
/// The keywords that end a `FROM` clause.
const AFTER_FROM: [&str; 9] = ["SELECT", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "VALUES"];
/// The table functions whose first argument is a relation.
const TABLE_FUNCTIONS: [&str; 6] = ["TUMBLE", "HOP", "CUMULATE", "SESSION", "LATE_ROWS", "ROW_VERSIONS"];

/// A name in a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub schema: Option<String>,
    pub name: String,
    /// The indexes of its tokens.
    pub tokens: Range<usize>,
    /// Whether it is at a position where it cannot have an alias.
    pub is_argument: bool,
}

/// The tables and views that the query reads, in the order of the text. Names of `WITH` queries are omitted.
pub(crate) fn relation_references(text: &str, tokens: &[SpannedToken]) -> Vec<Reference> {
    let queries = with_queries(text, tokens);
    let is_query = |found: &Reference| {
        let mut scopes = queries.get(&found.name).into_iter().flatten();
        found.schema.is_none() && scopes.any(|scope| scope.contains(&found.tokens.start))
    };

    let positions = relation_positions(tokens).into_iter();
    let names = positions.filter_map(|(at, is_argument)| Some(Reference { is_argument, ..name_at(text, tokens, at)? }));
    names.filter(|found| !is_at(tokens, found.tokens.end, &Token::LParen) && !is_query(found)).collect()
}

/// The names that can be calls of functions, in the order of the text.
pub(crate) fn function_references(text: &str, tokens: &[SpannedToken]) -> Vec<Reference> {
    let can_precede = |token: &Token| {
        !matches!(token, Token::Period | Token::DoubleColon)
            && !["AS", "WITH", "RECURSIVE"].iter().any(|keyword| is_keyword(token, keyword))
    };

    let starts = (1..tokens.len()).filter(|at| can_precede(&tokens[at - 1].token));
    let names = starts.filter_map(|at| name_at(text, tokens, at));
    names.filter(|found| is_at(tokens, found.tokens.end, &Token::LParen)).collect()
}

/// Finds the items of select lists that are a call without an alias, such as `f(x)` or `f(x)::int`. Their columns are
/// named after the function, so they need an alias if that is renamed. The result maps the index of the first token of
/// each item to the byte after its end.
pub(crate) fn unnamed_calls(tokens: &[SpannedToken]) -> BTreeMap<usize, usize> {
    let ends = enclosing_ends(tokens);
    let is_word = |at: usize, keyword| tokens.get(at).is_some_and(|word| is_keyword(&word.token, keyword));
    let after_group = |at: usize| is_at(tokens, at, &Token::LParen).then(|| ends[at + 1] + 1);
    let is_end = |at: usize| match tokens.get(at).map(|next| &next.token) {
        None | Some(Token::Comma | Token::RParen | Token::SemiColon) => true,
        Some(Token::Word(word)) => RESERVED_FOR_COLUMN_ALIAS.contains(&word.keyword) && !is_word(at, "END"),
        Some(_) => false,
    };
    let end_of_call = |mut at: usize| {
        while is_at(tokens, at + 1, &Token::Period) {
            at += 2;
        }
        at = after_group(at + 1)?;
        while is_word(at, "FILTER") || is_word(at, "OVER") || is_at(tokens, at, &Token::DoubleColon) {
            at = after_group(at + 1).or_else(|| after_group(at + 2)).unwrap_or(at + 2);
        }
        tokens.get(at - 1).filter(|_| is_end(at)).map(|last| last.end)
    };

    let mut calls = BTreeMap::new();
    for select in (0..tokens.len()).filter(|at| is_word(*at, "SELECT")) {
        let mut at = select + 1 + usize::from(is_word(select + 1, "DISTINCT") || is_word(select + 1, "ALL"));
        at = after_group(at + 1).filter(|_| is_word(at, "ON")).unwrap_or(at);
        loop {
            calls.extend(end_of_call(at).map(|end| (at, end)));
            while !is_end(at) {
                at = after_group(at).unwrap_or(at + 1);
            }
            if !is_at(tokens, at, &Token::Comma) {
                break;
            }
            at += 1;
        }
    }
    calls
}

/// For each name that a `WITH` clause defines, the ranges of tokens in which it has that meaning.
pub(crate) fn with_queries(text: &str, tokens: &[SpannedToken]) -> BTreeMap<String, Vec<Range<usize>>> {
    let ends = enclosing_ends(tokens);
    let is_word = |at: usize, keyword| tokens.get(at).is_some_and(|word| is_keyword(&word.token, keyword));
    let after_word = |at: usize, keyword| at + usize::from(is_word(at, keyword));
    let after_group = |at: usize| is_at(tokens, at, &Token::LParen).then(|| ends[at + 1] + 1);

    let mut queries = BTreeMap::<_, Vec<_>>::new();
    for with in (0..tokens.len()).filter(|at| is_word(*at, "WITH")) {
        let mut at = after_word(with + 1, "RECURSIVE");
        let is_recursive = at > with + 1;

        // name [(columns)] AS [NOT] [MATERIALIZED] (query)
        while let Some(query) = name_at(text, tokens, at)
            && let keyword = after_group(at + 1).unwrap_or(at + 1)
            && is_word(keyword, "AS")
            && let Some(end) = after_group(after_word(after_word(keyword + 1, "NOT"), "MATERIALIZED"))
        {
            let start = if is_recursive { with } else { end };
            queries.entry(query.name).or_default().push(start..ends[with]);
            if !is_at(tokens, end, &Token::Comma) {
                break;
            }
            at = end + 1;
        }
    }
    queries
}

/// For the position before each token and the end, the index of the closing parenthesis around it, or the number of tokens.
pub(crate) fn enclosing_ends(tokens: &[SpannedToken]) -> Vec<usize> {
    let mut ends = vec![tokens.len(); tokens.len() + 1];
    let mut closing = Vec::new();
    for (at, word) in tokens.iter().enumerate().rev() {
        match word.token {
            Token::RParen => closing.push(at),
            Token::LParen => _ = closing.pop(),
            _ => {}
        }
        ends[at] = closing.last().copied().unwrap_or(tokens.len());
    }
    ends
}

/// The tokens at which the name of a relation can begin, and whether it is an argument of a table function.
fn relation_positions(tokens: &[SpannedToken]) -> Vec<(usize, bool)> {
    #[derive(Clone, Copy, PartialEq)]
    enum Clause {
        /// Here `FROM` belongs to a function such as `extract`.
        Expression,
        Query,
        From,
    }

    let mut clause = Clause::Expression;
    let mut outer = Vec::new();
    let mut positions: Vec<(usize, bool)> = Vec::new();
    for (at, SpannedToken { token, .. }) in tokens.iter().enumerate() {
        let previous = tokens[..at].last().map_or(&Token::EOF, |word| &word.token);
        let follows = |keyword: &str| is_keyword(previous, keyword);
        let relation_at = positions.last().map(|(position, _)| *position);

        match token {
            Token::LParen => {
                let is_join = relation_at == Some(at);
                if is_join || relation_at == at.checked_sub(1) && TABLE_FUNCTIONS.into_iter().any(follows) {
                    positions.push((at + 1, !is_join));
                }
                outer.push(std::mem::replace(&mut clause, if is_join { Clause::From } else { Clause::Expression }));
            }
            Token::LBracket => outer.push(std::mem::replace(&mut clause, Clause::Expression)),
            Token::RParen | Token::RBracket => clause = outer.pop().unwrap_or(Clause::Expression),
            Token::Comma if clause == Clause::From => positions.push((at + 1, false)),
            _ if *previous == Token::Period => {}
            _ if is_keyword(token, "TABLE") => {
                positions.pop_if(|(position, _)| *position == at);
                positions.push((at + 1, true));
            }
            _ if relation_at == Some(at) && is_keyword(token, "LATERAL") => {
                positions.pop();
                positions.push((at + 1, false));
            }
            // The parenthesis before it begins a subquery, not a join.
            _ if relation_at == Some(at) && QUERY_STARTS.iter().any(|keyword| is_keyword(token, keyword)) => {
                positions.pop();
                clause = Clause::Query;
            }
            _ if is_keyword(token, "JOIN")
                || is_keyword(token, "FROM") && clause == Clause::Query && !follows("DISTINCT") =>
            {
                clause = Clause::From;
                positions.push((at + 1, false));
            }
            _ if AFTER_FROM.iter().any(|keyword| is_keyword(token, keyword)) => clause = Clause::Query,
            _ => {}
        }
    }
    positions
}

fn name_at(text: &str, tokens: &[SpannedToken], at: usize) -> Option<Reference> {
    tokens.get(at).filter(|word| matches!(word.token, Token::Word(_)))?;
    let mut words = TokenCursor::new(text, &tokens[at..]);

    let (schema, name) = words.qualified_name().ok()?;
    Some(Reference { schema, name, tokens: at..tokens.len() - words.remaining().len(), is_argument: false })
}

pub(crate) fn is_at(tokens: &[SpannedToken], at: usize, token: &Token) -> bool {
    tokens.get(at).is_some_and(|word| word.token == *token)
}
