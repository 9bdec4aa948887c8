//! Prints the query of a view or a policy so that it keeps its meaning after the columns of its inputs have changed.
//! `SHOW CREATE` and dumps need that. The stored text refers to the *bound* columns, which the inputs had when it was
//! created. The printed text keeps its layout and its comments.
//!
//! A relation whose changes affect the text is replaced by a subquery that has the bound columns. After `status` was renamed:
//!
//! ```sql
//! SELECT id FROM orders WHERE status = 'paid'
//! SELECT id FROM (SELECT "id", "state" AS "status" FROM orders) AS "orders" WHERE status = 'paid'
//! ```
//!
//! Where the syntax needs a name, as before `FOR SYSTEM_TIME`, that subquery goes into a `WITH` clause. The row that a policy
//! tests is not an item of `FROM`, so the references to its columns are changed instead.
//!
//! The `Scope` of a definition has its bound columns, the schemas of its names, and the renames of its inputs. The
//! *original name* of an input is the one that it had when the definition was created.
//!
//! A `ColumnMatch` pairs each bound column of one input with the present column, if that still exists. `Wording`
//! summarizes what the text mentions, to decide whether a change can affect it. A `Reference` is one place where the
//! text names a relation; it `is_argument` in a call such as `row_versions(orders)`.

use std::collections::{BTreeMap, BTreeSet};

use super::wording::can_be_alias;
use super::{BoundColumn, ColumnMatch, FindColumns, PresentColumn, Wording};
use crate::references::{QUERY_STARTS, Reference, enclosing_ends, is_at, relation_references};
use crate::scope::{Edit, edited, word};
use crate::{PUBLIC, Scope, SpannedToken, SqlError, Token, is_keyword, quote_identifier, stored_name, tokenize};

/// The alias of a relation from which a subquery only selects the bound columns. That subquery still counts as the table.
pub const BOUND_ALIAS: &str = "daybook_bound";
/// The columns that `row_versions` adds to those of its table.
pub const VERSION_COLUMNS: [&str; 4] = ["version_start", "version_end", "version_start_lsn", "version_end_lsn"];
/// The further columns of `row_versions` for a table with the option `history`.
pub const CAUSE_COLUMNS: [&str; 4] =
    ["version_transaction", "version_user", "version_end_transaction", "version_end_user"];

/// The row that the condition of a policy tests.
#[derive(Clone, Copy, Debug)]
pub struct PolicyRow<'a> {
    /// The [`Scope::original_name`] of its relation.
    pub relation: &'a str,
    /// The name of that relation in the condition.
    pub alias: &'a str,
    /// The number of the condition in its policy.
    pub condition: usize,
}

impl Scope {
    /// Prints `text` for the present columns. Its relations keep their written names, so [`Self::spelled`] must follow.
    pub fn with_present_columns(
        &self,
        text: &str,
        row: Option<PolicyRow<'_>>,
        find: FindColumns<'_>,
    ) -> Result<String, SqlError> {
        let Some(bound) = &self.columns else { return Ok(text.to_owned()) };
        let mut changed = BTreeMap::new();
        for (original, columns) in &bound.inputs {
            let columns = find(&self.current_name(original)).map(|present| ColumnMatch::new(columns, present));
            changed
                .extend(columns.filter(|columns| !columns.is_unchanged()).map(|columns| (original.clone(), columns)));
        }
        if changed.is_empty() {
            return Ok(text.to_owned());
        }

        let wording = Wording::of(text)?;
        changed.retain(|_, columns| wording.is_affected_by(columns));
        let speller = Speller { scope: self, text, tokens: tokenize(text)?, wording, changed };
        let mut edits = speller.relations();
        edits.extend(speller.qualifiers());

        if let Some(row) = row.filter(|_| !speller.changed.is_empty()) {
            let references = bound.row_references.as_ref().and_then(|all| all.get(row.condition));
            let references = references
                .ok_or_else(|| SqlError::unsupported("its condition cannot be written for the changed columns"))?;
            edits.extend(references.iter().filter_map(|at| speller.row_reference(row, *at)));
        }
        Ok(edited(text, edits))
    }
}

struct Speller<'a> {
    scope: &'a Scope,
    text: &'a str,
    tokens: Vec<SpannedToken>,
    wording: Wording,
    /// The inputs whose changes affect the text, by their original names.
    changed: BTreeMap<String, ColumnMatch<'a>>,
}

impl Speller<'_> {
    fn relations(&self) -> Vec<Edit> {
        let references = relation_references(self.text, &self.tokens);
        let has_with = references.iter().any(|reference| self.needs_name(reference));

        let mut edits = Vec::new();
        // By the first token of the query that gets them.
        let mut with_queries = BTreeMap::<usize, BTreeSet<String>>::new();
        for reference in &references {
            let original = self.scope.original_name(reference.schema.as_deref(), &reference.name);
            let Some(columns) = self.changed.get(&original) else { continue };
            let bytes = self.tokens[reference.tokens.start].start..self.tokens[reference.tokens.end - 1].end;
            let name = quote_identifier(&reference.name);
            let mut list = self.select_list(columns);
            // A WITH query hides a table that is named without its schema.
            let mut source = if has_with { self.qualified(reference) } else { self.text[bytes.clone()].to_owned() };

            if self.needs_name(reference) {
                let query = format!("{name} AS (SELECT {} FROM {source} AS {BOUND_ALIAS})", list.join(", "));
                with_queries.entry(self.outermost_query(reference.tokens.start)).or_default().insert(query);
                edits.push((bytes, name));
                continue;
            }

            let mut replaced = reference.tokens.clone();
            if let Some(function) = self.function_of(reference) {
                // The whole call is replaced, including the name of the function and both parentheses.
                replaced = replaced.start - 2..replaced.end + 1;
                source = format!("{function}({source})");
                if function == "row_versions" {
                    // A table has the causes only while it has the option `history`, so `*` does not include them.
                    let is_named = |name: &&str| {
                        self.tokens.iter().any(|word| matches!(&word.token, crate::Token::Word(own) if own.value.eq_ignore_ascii_case(name)))
                    };
                    let causes = CAUSE_COLUMNS.into_iter().filter(is_named);
                    let causes = Vec::from_iter(causes.filter(|name| !list.iter().any(|own| own.contains(name))));
                    list.extend(VERSION_COLUMNS.into_iter().chain(causes).map(str::to_owned));
                }
            }
            let alias = if self.has_alias_at(replaced.end) { String::new() } else { format!(" AS {name}") };
            let bytes = self.tokens[replaced.start].start..self.tokens[replaced.end - 1].end;
            edits.push((bytes, format!("(SELECT {} FROM {source}){alias}", list.join(", "))));
        }

        edits.extend(with_queries.into_iter().map(|(at, queries)| self.with_clause(at, queries)));
        edits
    }

    /// A subquery has no schema, so `public.orders.id` becomes `orders.id`.
    fn qualifiers(&self) -> Vec<Edit> {
        let spell = |column: &[SpannedToken]| {
            let [schema, first, name, second] = column else { return None };
            let original = stored_name(Some(&word(self.text, schema)?), &word(self.text, name)?);
            let is_column = first.token == Token::Period && second.token == Token::Period;
            (is_column && self.changed.contains_key(&original)).then(|| (schema.start..name.start, String::new()))
        };
        self.tokens.windows(4).filter_map(spell).collect()
    }

    /// The relations of a subquery can have a column with the new name, so there it needs a qualifier.
    fn row_reference(&self, row: PolicyRow<'_>, at: usize) -> Option<Edit> {
        let token = self.tokens.get(at)?;
        let written = word(self.text, token)?;
        let (_, present) = self.changed.get(row.relation)?.pairs().find(|(bound, _)| bound.name == written)?;
        let mut name = quote_identifier(&present.filter(|present| present.name != written)?.name);

        let is_qualified = at > 0 && is_at(&self.tokens, at - 1, &Token::Period);
        if !is_qualified && (0..at).any(|earlier| self.begins_query(earlier)) {
            name = format!("{}.{name}", quote_identifier(row.alias));
        }
        Some((token.start..token.end, name))
    }

    fn select_list(&self, columns: &ColumnMatch<'_>) -> Vec<String> {
        let item = |(bound, present): (&BoundColumn, Option<&PresentColumn>)| {
            let name = quote_identifier(&bound.name);
            match present {
                Some(present) if present.name == bound.name => name,
                Some(present) => format!("{} AS {name}", quote_identifier(&present.name)),
                // The text reads a column that was dropped. No statement can express that, so the printed one names a
                // column that does not exist, and fails.
                None if bound.is_read => {
                    format!("{} AS {name}", quote_identifier(&format!("{} (dropped)", bound.name)))
                }
                None => format!("NULL AS {name}"),
            }
        };

        let needed = columns.pairs().filter(|(bound, _)| bound.is_read || self.wording.can_refer_to(&bound.name));
        let list = Vec::from_iter(needed.map(item));
        if list.is_empty() { vec!["1".to_owned()] } else { list }
    }

    /// Adds `queries` to the query that begins with the token `at`.
    fn with_clause(&self, at: usize, queries: BTreeSet<String>) -> Edit {
        let queries = Vec::from_iter(queries).join(", ");
        if !self.is_word(at, "WITH") {
            let start = self.tokens[at].start;
            return (start..start, format!("WITH {queries} "));
        }
        let end = self.tokens[at + usize::from(self.is_word(at + 1, "RECURSIVE"))].end;
        (end..end, format!(" {queries},"))
    }

    /// The first token of the outermost query around the token `at`.
    fn outermost_query(&self, at: usize) -> usize {
        let ends = enclosing_ends(&self.tokens);
        let is_first = |start: usize| start == 0 || is_at(&self.tokens, start - 1, &Token::LParen);
        (0..at).find(|start| is_first(*start) && self.begins_query(*start) && ends[*start] > at).unwrap_or(0)
    }

    fn needs_name(&self, reference: &Reference) -> bool {
        let next = reference.tokens.end;
        reference.is_argument && self.function_of(reference).is_none()
            || self.is_word(next, "FOR") && self.is_word(next + 1, "SYSTEM_TIME")
    }

    /// The function whose only argument is this table.
    fn function_of(&self, reference: &Reference) -> Option<&'static str> {
        let is_last = reference.is_argument && is_at(&self.tokens, reference.tokens.end, &Token::RParen);
        let at = reference.tokens.start.checked_sub(2).filter(|_| is_last)?;
        ["row_versions", "late_rows"].into_iter().find(|function| self.is_word(at, function))
    }

    fn qualified(&self, reference: &Reference) -> String {
        let schema = reference.schema.as_ref().or_else(|| self.scope.relations.get(&reference.name));
        format!("{}.{}", quote_identifier(schema.map_or(PUBLIC, String::as_str)), quote_identifier(&reference.name))
    }

    fn has_alias_at(&self, at: usize) -> bool {
        let begins_clause = self.is_word(at, "ASOF") || self.is_word(at, "EMIT") && self.is_word(at + 1, "ON");
        self.is_word(at, "AS") || !begins_clause && self.tokens.get(at).is_some_and(|next| can_be_alias(&next.token))
    }

    fn begins_query(&self, at: usize) -> bool {
        QUERY_STARTS.iter().any(|keyword| self.is_word(at, keyword))
    }

    fn is_word(&self, at: usize, keyword: &str) -> bool {
        self.tokens.get(at).is_some_and(|found| is_keyword(&found.token, keyword))
    }
}
