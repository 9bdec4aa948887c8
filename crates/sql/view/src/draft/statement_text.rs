//! Edits stored statements in place, so that they keep their layout and comments.

use std::collections::BTreeMap;
use std::ops::Range;

use datafusion::sql::sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use daybook_query::SqlError;
use daybook_shards::Definitions;
use daybook_text::{
    Reference, SpannedToken, Token, TokenCursor, quote_identifier, relation_references, stored_name, tokenize,
    with_queries, written_name,
};

/// The `CREATE` statement with another name.
pub(super) fn with_name(text: &str, name: &str, definitions: &Definitions) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = at_name(text, &tokens);

    let start = words.byte();
    if words.relation_name()? == name {
        return Ok(text.to_owned());
    }
    Ok(replaced(text, start..words.byte(), &format!("{} ", written_name(definitions.split_name(name)))))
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

/// The `CREATE MATERIALIZED VIEW` statement with the option `time_zone`.
pub fn with_time_zone(text: &str, time_zone: &str) -> Result<String, SqlError> {
    with_options(text, &BTreeMap::from([("time_zone".to_owned(), Some(time_zone.to_owned()))]))
}

/// The statement with new names for the relations that it reads. The caller must check that the result can be planned.
pub(super) fn with_references(
    text: &str,
    new_names: &BTreeMap<String, String>,
    definitions: &Definitions,
) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let (mut edited, queries) = (text.to_owned(), with_queries(text, &tokens));

    for Reference { schema, name: old, tokens: range, is_argument } in relation_references(text, &tokens).iter().rev() {
        let Some(new) = new_names.get(&stored_name(schema.as_deref(), old)) else { continue };

        // The old name remains as an alias if columns are qualified with it.
        let has_alias = matches!(tokens.get(range.end).map(|next| &next.token), Some(Token::Word(word))
            if word.keyword == Keyword::FOR || !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword));
        let is_qualifier = after_each(text, &tokens, old).any(|mut words| words.accept_token(&Token::Period));
        let needs_alias = is_qualifier && !has_alias && !is_argument;

        let alias = if needs_alias { format!(" AS {}", quote_identifier(old)) } else { String::new() };
        let schema = if queries.contains_key(new) { "public." } else { "" };
        let name = written_name(definitions.split_name(new));
        edited.replace_range(tokens[range.start].start..tokens[range.end - 1].end, &format!("{schema}{name}{alias}"));
    }
    Ok(edited)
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
