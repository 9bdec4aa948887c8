//! The *terms* under which an inverted index lists a value, and the conditions that such an index can serve.
//!
//! A document has its lexemes as terms, a text its trigrams, and an array its elements. JSON has each scalar with the keys
//! that lead to it, and each key that `?` finds.
//!
//! Invariant: a value for which a condition is true meets the [`Requirement`] of that condition.

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::Result;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::expr::ScalarFunction;
use daybook_search::{Query, Ranking, Requirement, TextVector, Trigrams};
use daybook_value::{Comparison, Json};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{SIMILAR, SIMILAR_WHOLE_WORD, SIMILAR_WORD, document_position};
use crate::{Type, argument_types, constant};

/// Begin the hashes of the terms of JSON.
const PATH_SEED: u64 = 1;
const KEY_SEED: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermKind {
    Lexemes,
    Trigrams,
    Json,
    Elements,
}

/// A condition that compares `value` with something that is the same for all rows.
pub struct SearchTest<'e> {
    pub kind: TermKind,
    pub value: &'e Expr,
    other: &'e Expr,
    requirement: fn(&ArrayRef) -> Option<Requirement>,
}

impl TermKind {
    /// The kind for a value if its index names none.
    pub fn of_field(field: &Field) -> Option<Self> {
        // The texts of these types are equal exactly if their values are.
        let is_exact = |item: &DataType| item.is_integer() || matches!(item, DataType::Utf8 | DataType::Date32);
        match (Type::of_field(field), field.data_type()) {
            (Type::Captured(kind), _) if kind.is_tsvector() => Some(Self::Lexemes),
            (Type::Jsonb, _) => Some(Self::Json),
            (_, DataType::List(item)) if is_exact(item.data_type()) => {
                Comparison::of_field(field).is_none_or(|own| own.is_equal_as_text()).then_some(Self::Elements)
            }
            _ => None,
        }
    }

    /// Visits the terms of each row. A lexeme has its positions as a detail.
    pub fn visit(self, values: &ArrayRef, visit: &mut dyn FnMut(usize, &[u8], &str)) -> Result<()> {
        if let Some(lists) = values.as_list_opt::<i32>() {
            for (row, list) in lists.iter().enumerate().filter_map(|(row, list)| Some((row, list?))) {
                cast(&list, &DataType::Utf8)?.as_string::<i32>().iter().flatten().for_each(|text| {
                    visit(row, &hashed(0, text), "");
                });
            }
            return Ok(());
        }

        let texts = cast(values, &DataType::Utf8)?;
        for (row, text) in texts.as_string::<i32>().iter().enumerate().filter_map(|(row, text)| Some((row, text?))) {
            match self {
                Self::Lexemes => TextVector::visit_printed(text, |word, detail| visit(row, word.as_bytes(), detail)),
                Self::Trigrams => Trigrams::visit_terms(text, |term| visit(row, term, "")),
                Self::Json | Self::Elements => {
                    let Some(document) = Json::parse(text) else { continue };
                    visit_scalars(&document, PATH_SEED, &mut |term| visit(row, &term, ""));
                    keys_of(&document).into_iter().for_each(|key| visit(row, &hashed(KEY_SEED, key), ""));
                }
            }
        }
        Ok(())
    }
}

impl<'e> SearchTest<'e> {
    pub fn of(condition: &'e Expr) -> Option<Self> {
        let call = match condition {
            Expr::Like(like) if !like.negated && matches!(like.escape_char, None | Some('\\')) => {
                return Self::new(TermKind::Trigrams, [&like.expr, &like.pattern], of_pattern);
            }
            Expr::ScalarFunction(call) => call,
            _ => return None,
        };
        let [left, right] = &call.args[..] else { return None };
        let either = if left.any_column_refs() { [left, right] } else { [right, left] };

        use TermKind::{Elements, Json, Lexemes, Trigrams};
        match call.name() {
            "operator@@" => {
                let (at, _) = document_in(call)?;
                Self::new(Lexemes, [&call.args[at], &call.args[1 - at]], |query| Some(query_of(query)?.requirement()))
            }
            "daybook_like" | "daybook_ilike" => Self::new(Trigrams, [left, right], of_pattern),
            "operator%" => Self::new(Trigrams, either, |text| similar(text, SIMILAR)),
            "operator<%" => Self::new(Trigrams, [right, left], |text| similar(text, SIMILAR_WORD)),
            "operator%>" => Self::new(Trigrams, [left, right], |text| similar(text, SIMILAR_WORD)),
            "operator<<%" => Self::new(Trigrams, [right, left], |text| similar(text, SIMILAR_WHOLE_WORD)),
            "operator%>>" => Self::new(Trigrams, [left, right], |text| similar(text, SIMILAR_WHOLE_WORD)),
            "jsonb_contains" => Self::new(Json, [left, right], contained),
            "jsonb_contained" => Self::new(Json, [right, left], contained),
            "jsonb_exists" | "jsonb_exists_any" => {
                Self::new(Json, [left, right], |keys| hashes_of(keys, KEY_SEED).map(Requirement::any))
            }
            "jsonb_exists_all" => {
                Self::new(Json, [left, right], |keys| hashes_of(keys, KEY_SEED).map(Requirement::all))
            }
            "array_has_all" => Self::new(Elements, [left, right], |list| elements_of(list).map(Requirement::all)),
            "array_has" => Self::new(Elements, [left, right], |element| elements_of(element).map(Requirement::any)),
            "array_has_any" => Self::new(Elements, either, |list| elements_of(list).map(Requirement::any)),
            _ => None,
        }
    }

    /// `None` if the other side is not known, or if an index would not exclude any row.
    pub fn requirement(&self) -> Option<Requirement> {
        (self.requirement)(&constant(self.other)?).filter(Requirement::needs_a_term)
    }

    /// The text of the other side.
    pub fn text(&self) -> Option<String> {
        text_of(&constant(self.other)?).map(str::to_owned)
    }

    fn new(
        kind: TermKind,
        [value, other]: [&'e Expr; 2],
        requirement: fn(&ArrayRef) -> Option<Requirement>,
    ) -> Option<Self> {
        (!other.any_column_refs()).then_some(Self { kind, value, other, requirement })
    }
}

/// If `call` is a match or a rank that depends only on the lexemes of its query: the positions of its document and its query.
pub fn searched_document(call: &ScalarFunction) -> Option<(usize, usize)> {
    let (at, query) = document_in(call)?;
    let normalization = match call.args.get(at + 2) {
        Some(value) => text_of(&cast(&constant(value)?, &DataType::Utf8).ok()?)?.parse().ok()?,
        None => 0,
    };
    Ranking::ignores_other_lexemes(normalization).then_some((at, query))
}

fn document_in(call: &ScalarFunction) -> Option<(usize, usize)> {
    let given = matches!(call.name(), "operator@@" | "ts_rank" | "ts_rank_cd").then(|| argument_types(call))??;
    let at = document_position(given);
    let is_document = matches!(given[at], Type::Captured(kind) if kind.is_tsvector());
    is_document.then_some((at, if at + 1 < given.len() { at + 1 } else { 0 }))
}

fn text_of(value: &ArrayRef) -> Option<&str> {
    value.as_string_opt::<i32>()?.iter().next()?
}

fn query_of(value: &ArrayRef) -> Option<Query> {
    Query::parse(None, text_of(value)?).ok()
}

fn of_pattern(pattern: &ArrayRef) -> Option<Requirement> {
    text_of(pattern).map(Trigrams::requirement_of_pattern)
}

fn similar(text: &ArrayRef, threshold: f64) -> Option<Requirement> {
    Some(Trigrams::of(text_of(text)?).requirement(threshold))
}

fn contained(part: &ArrayRef) -> Option<Requirement> {
    let mut terms = Vec::new();
    visit_scalars(&Json::parse(text_of(part)?)?, PATH_SEED, &mut |term| terms.push(Requirement::Term(term.into())));
    Some(Requirement::all(terms))
}

/// One value, or the elements of one array.
fn members_of(value: &ArrayRef) -> ArrayRef {
    value.as_list_opt::<i32>().map_or_else(|| value.clone(), |lists| lists.value(0))
}

/// `None` if one is NULL, which the functions for arrays treat in different ways.
fn elements_of(value: &ArrayRef) -> Option<Vec<Requirement>> {
    hashes_of(value, 0).filter(|_| members_of(value).logical_null_count() == 0)
}

fn hashes_of(value: &ArrayRef, seed: u64) -> Option<Vec<Requirement>> {
    let members = members_of(value);
    let texts = cast(&members, &DataType::Utf8).ok().filter(|_| !members.data_type().is_nested())?;
    // A parameter can still be the text of an array.
    let is_array_text = !value.data_type().is_nested() && text_of(&texts).is_some_and(|text| text.starts_with('{'));
    let terms = texts.as_string::<i32>().iter().flatten().map(|text| Requirement::Term(hashed(seed, text).into()));
    (!is_array_text).then(|| terms.collect())
}

/// The positions in arrays are not a part of a path, because containment ignores them.
fn visit_scalars(value: &Json<'_>, path: u64, visit: &mut dyn FnMut([u8; 8])) {
    match value {
        Json::Object(fields) => {
            fields.iter().for_each(|(key, field)| visit_scalars(field, xxh3_64_with_seed(key.as_bytes(), path), visit));
        }
        Json::Array(items) => items.iter().for_each(|item| visit_scalars(item, path, visit)),
        Json::String(text) => visit(hashed(path, text)),
        // Equal numbers can have different texts.
        Json::Number(text) => visit(hashed(path, &format!("{:e}", text.parse::<f64>().unwrap_or_default() + 0.0))),
        other => visit(hashed(path, &other.to_string())),
    }
}

fn keys_of<'j>(document: &'j Json<'_>) -> Vec<&'j str> {
    let text = |value: &'j Json<'_>| if let Json::String(text) = value { Some(&**text) } else { None };
    match document {
        Json::Object(fields) => fields.iter().map(|(key, _)| &**key).collect(),
        Json::Array(items) => items.iter().filter_map(text).collect(),
        other => text(other).into_iter().collect(),
    }
}

fn hashed(seed: u64, text: &str) -> [u8; 8] {
    xxh3_64_with_seed(text.as_bytes(), seed).to_be_bytes()
}
