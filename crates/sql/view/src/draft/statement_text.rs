//! Edits stored statements in place, so that they keep their layout and comments.

use std::collections::BTreeMap;
use std::ops::Range;

use datafusion::sql::sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use daybook_query::SqlError;
use daybook_text::{SpannedToken, Token, TokenCursor, is_keyword, quote_identifier, tokenize};

/// The keywords that end a `FROM` clause.
const AFTER_FROM: [&str; 9] = ["SELECT", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "VALUES"];
/// The table functions whose first argument is a relation.
const TABLE_FUNCTIONS: [&str; 5] = ["TUMBLE", "HOP", "CUMULATE", "SESSION", "LATE_ROWS"];

/// The `CREATE` statement with another name.
pub(super) fn with_name(text: &str, name: &str) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = at_name(text, &tokens);

    let start = words.byte();
    if words.relation_name()? == name {
        return Ok(text.to_owned());
    }
    Ok(replaced(text, start..words.byte(), &format!("{} ", quote_identifier(name))))
}

/// The `CREATE TABLE` statement with one more column.
pub(super) fn with_column(text: &str, column: &str) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = at_name(text, &tokens);
    words.relation_name()?;

    let (list, start) = words.parenthesized()?;
    Ok(replaced(text, start + list.len()..start + list.len(), &format!(", {column}")))
}

/// The `CREATE MATERIALIZED VIEW` statement with these options set or removed.
pub(super) fn with_options(text: &str, changes: &BTreeMap<String, Option<String>>) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = at_name(text, &tokens);
    words.relation_name()?;
    if !words.sees(&["WITH"]) && !words.sees(&["AS"]) {
        words.parenthesized()?;
    }

    let start = words.byte();
    let mut options = if words.accept(&["WITH"]) { daybook_query::view_options(&mut words)? } else { BTreeMap::new() };
    for (name, value) in changes {
        match value {
            Some(value) => options.insert(name.clone(), value.clone()),
            None => options.remove(name),
        };
    }

    let option =
        |(name, value): (&String, &String)| format!("{} = '{}'", daybook_text::quoted(name), value.replace('\'', "''"));
    let list = options.iter().map(option).collect::<Vec<_>>().join(", ");
    Ok(replaced(text, start..words.byte(), &if list.is_empty() { " ".to_owned() } else { format!("WITH ({list}) ") }))
}

/// The statement with new names for the relations that it reads. An unqualified name that a `WITH` clause defines is left
/// unchanged, so the caller must check that the result can be planned.
pub(super) fn with_references(text: &str, new_names: &BTreeMap<String, String>) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut edited = text.to_owned();

    for (at, is_argument) in relation_positions(&tokens).into_iter().rev() {
        let mut words = TokenCursor::new(text, &tokens[at..]);
        let Some((old, new)) = words.relation_name().ok().and_then(|name| new_names.get_key_value(&name)) else {
            continue;
        };
        let last = tokens.len() - words.remaining().len() - 1;
        if words.accept_token(&Token::LParen) || last == at && defines_query(text, &tokens, old) {
            continue;
        }

        // The old name remains as an alias if columns are qualified with it.
        let has_alias = matches!(words.peek().map(|next| &next.token), Some(Token::Word(word))
            if word.keyword == Keyword::FOR || !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword));
        let is_qualifier = after_each(text, &tokens, old).any(|mut words| words.accept_token(&Token::Period));
        let needs_alias = is_qualifier && !has_alias && !is_argument;

        let alias = if needs_alias { format!(" AS {}", quote_identifier(old)) } else { String::new() };
        let schema = if defines_query(text, &tokens, new) { "public." } else { "" };
        edited.replace_range(tokens[at].start..tokens[last].end, &format!("{schema}{}{alias}", quote_identifier(new)));
    }
    Ok(edited)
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

    let (mut clause, mut outer) = (Clause::Expression, Vec::new());
    let mut positions: Vec<(usize, bool)> = Vec::new();
    for (at, SpannedToken { token, .. }) in tokens.iter().enumerate().skip(1) {
        let follows = |keyword: &str| is_keyword(&tokens[at - 1].token, keyword);
        let relation_at = positions.last().map(|(position, _)| *position);

        match token {
            Token::LParen => {
                let is_join = relation_at == Some(at);
                if is_join || relation_at == Some(at - 1) && TABLE_FUNCTIONS.into_iter().any(follows) {
                    positions.push((at + 1, !is_join));
                }
                outer.push(std::mem::replace(&mut clause, if is_join { Clause::From } else { Clause::Expression }));
            }
            Token::LBracket => outer.push(std::mem::replace(&mut clause, Clause::Expression)),
            Token::RParen | Token::RBracket => clause = outer.pop().unwrap_or(Clause::Expression),
            Token::Comma if clause == Clause::From => positions.push((at + 1, false)),
            _ if tokens[at - 1].token == Token::Period => {}
            _ if is_keyword(token, "TABLE") => positions.push((at + 1, true)),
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

/// Whether the text has `name [(columns)] AS (`.
fn defines_query(text: &str, tokens: &[SpannedToken], name: &str) -> bool {
    after_each(text, tokens, name).any(|mut words| {
        let _ = words.parenthesized();
        words.accept(&["AS"]) && (words.accept_any(&["NOT", "MATERIALIZED"]) || words.accept_token(&Token::LParen))
    })
}

/// A cursor after each occurrence of the identifier `name`.
fn after_each<'t>(text: &'t str, tokens: &'t [SpannedToken], name: &'t str) -> impl Iterator<Item = TokenCursor<'t>> {
    (0..tokens.len()).filter(|at| matches!(tokens[*at].token, Token::Word(_))).filter_map(move |at| {
        let mut words = TokenCursor::new(text, &tokens[at..]);
        (words.identifier().ok()? == name).then_some(words)
    })
}

fn at_name<'t>(text: &'t str, tokens: &'t [SpannedToken]) -> TokenCursor<'t> {
    let mut words = TokenCursor::new(text, tokens);
    while !words.accept_any(&["TABLE", "VIEW"]) && words.advance().is_some() {}
    words.accept(&["IF", "NOT", "EXISTS"]);
    words
}

fn replaced(text: &str, range: Range<usize>, with: &str) -> String {
    [&text[..range.start], with, &text[range.end..]].concat()
}
