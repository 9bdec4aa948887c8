//! What the names in a stored statement refer to (decision 165).
//!
//! The query of a definition is stored as it was written. Without an entry in its scope, a name means what it says, and a
//! name without a schema is in `public`.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};

use crate::references::{Reference, function_references, relation_references, with_queries};
use crate::{PUBLIC, SpannedToken, Token, TokenCursor, quote_identifier, stored_name, tokenize, written_name};

/// For the former stored name of each renamed relation, its schema and its name now.
pub type NewNames = BTreeMap<String, (String, String)>;

/// The fields are part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// The schema in which the search path has found each relation that is written without one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub relations: BTreeMap<String, String>,
    /// The same for functions.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub functions: BTreeMap<String, String>,
    /// By [`Self::original_name`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: NewNames,
}

impl Scope {
    pub fn is_empty(&self) -> bool {
        self.relations.is_empty() && self.functions.is_empty() && self.renamed.is_empty()
    }

    /// The stored name that a relation had when the statement was written.
    pub fn original_name(&self, schema: Option<&str>, name: &str) -> String {
        stored_name(schema.or_else(|| self.relations.get(name).map(String::as_str)), name)
    }

    /// The schema and the name that a relation has now. `None` if they are as written.
    pub fn relation(&self, schema: Option<&str>, name: &str) -> Option<(String, String)> {
        let found_in_path = || Some((self.relations.get(name).filter(|_| schema.is_none())?.clone(), name.to_owned()));
        self.renamed.get(&self.original_name(schema, name)).cloned().or_else(found_in_path)
    }

    /// Prints `query` with the current names, so that it has the same meaning with an empty scope. Its layout and its
    /// comments remain.
    pub fn spelled(&self, query: &str) -> String {
        let Some(tokens) = (!self.is_empty()).then(|| tokenize(query).ok()).flatten() else { return query.to_owned() };

        let mut names = self.spelled_relations(query, &tokens);
        for call in function_references(query, &tokens) {
            let at = tokens[call.tokens.start].start;
            names.extend(self.functions.get(&call.name).map(|schema| (at..at, prefix(schema))));
        }
        names.sort_by_key(|(bytes, _)| bytes.start);

        let (mut printed, mut copied) = (String::new(), 0);
        for (bytes, name) in &names {
            if let Some(between) = query.get(copied..bytes.start) {
                printed.extend([between, name]);
                copied = bytes.end;
            }
        }
        printed + &query[copied..]
    }

    /// The bytes of `query` that are printed differently, each with its text.
    fn spelled_relations(&self, query: &str, tokens: &[SpannedToken]) -> Vec<(Range<usize>, String)> {
        let queries = with_queries(query, tokens);
        let spell = |written: Reference| {
            let (schema, name) = self.relation(written.schema.as_deref(), &written.name)?;
            let (start, end) = (tokens[written.tokens.start].start, tokens[written.tokens.end - 1].end);
            if written.schema.is_none() && name == written.name && schema != PUBLIC {
                return Some((start..start, prefix(&schema)));
            }

            let public = if schema == PUBLIC && queries.contains_key(&name) { "public." } else { "" };
            let mut printed = format!("{public}{}", written_name((&schema, &name)));
            if name != written.name && needs_alias(query, tokens, &written) {
                printed = format!("{printed} AS {}", quote_identifier(&written.name));
            }
            Some((start..end, printed))
        };
        relation_references(query, tokens).into_iter().filter_map(spell).collect()
    }
}

fn prefix(schema: &str) -> String {
    format!("{}.", quote_identifier(schema))
}

/// The former name of a relation remains as its alias if columns are qualified with it.
fn needs_alias(query: &str, tokens: &[SpannedToken], relation: &Reference) -> bool {
    let has_alias = matches!(tokens.get(relation.tokens.end).map(|next| &next.token), Some(Token::Word(word))
        if word.keyword == Keyword::FOR || !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword));
    let is_qualifier = |pair: &[SpannedToken]| {
        matches!(pair[0].token, Token::Word(_))
            && pair[1].token == Token::Period
            && TokenCursor::new(query, pair).identifier().is_ok_and(|name| name == relation.name)
    };
    !has_alias && !relation.is_argument && tokens.windows(2).any(is_qualifier)
}
