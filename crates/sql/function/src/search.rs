//! The functions and operators of full-text search, `pg_trgm` and `unaccent`, which the crate `sql/search` computes.
//!
//! A `tsvector` and a `tsquery` are stored as the text that PostgreSQL prints, like the types of `captured_types.rs`. A
//! parameter with the label `config` names a configuration.

mod kernels;
mod terms;

use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, lit};
use daybook_search::{
    Configuration, Extent, LexemeCache, NEWER_STEMS, Operator, Query, Ranking, TextVector, Trigrams, Weight, headline,
    unaccent,
};
use daybook_text::SqlError;

pub(super) use self::kernels::KERNELS;
pub use self::terms::{SearchTest, TermKind, searched_document};
use crate::overloads::{Answer, Datum, FunctionTable, Row};
use crate::{Type, overloaded};

pub(super) const TABLES: [FunctionTable; 4] = [VECTORS, QUERIES, RESULTS, SPELLINGS];
/// The label of the parameters whose constants are checked before a query runs.
pub(super) const CONFIGURATION: &str = "config";

const TO_TSVECTOR: &str = "to_tsvector(text) tsvector; to_tsvector(config text, text) tsvector";
const MATCH: &str = "operator@@(tsvector, tsquery) bool; operator@@(tsquery, tsvector) bool";
const RANKS: &str = "ts_rank(tsvector, tsquery) float4; ts_rank(tsvector, tsquery, int) float4; \
    ts_rank(any, tsvector, tsquery) float4; ts_rank(any, tsvector, tsquery, int) float4; \
    ts_rank_cd(tsvector, tsquery) float4; ts_rank_cd(tsvector, tsquery, int) float4; \
    ts_rank_cd(any, tsvector, tsquery) float4; ts_rank_cd(any, tsvector, tsquery, int) float4";
const SIMILARITY: &str = "similarity(text, text) float4";
const IS_SIMILAR: &str = "operator%(text, text) bool";

/// The defaults of `pg_trgm`, from which its operators are true.
const SIMILAR: f64 = 0.3;
const SIMILAR_WORD: f64 = 0.6;
const SIMILAR_WHOLE_WORD: f64 = 0.5;

const VECTORS: FunctionTable = &[
    ("daybook_regconfig(config any) text", |row| Ok(Configuration::named(row.text(0))?.name().into())),
    ("daybook_newer_stems(config text) text", |row| {
        Ok(Configuration::named(row.text(0))?.with_newer_stems()?.name().into())
    }),
    (TO_TSVECTOR, |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(TextVector::of_text(&mut LexemeCache::new(configuration), text))
    }),
    ("array_to_tsvector(text[]) tsvector", |row| printed(TextVector::of_lexemes(&row.texts(0))?)),
    ("tsvector_to_array(tsvector) text[]", |row| Ok(vector(row, 0)?.words().collect())),
    ("daybook_lexemes(tsvector) int", |row| Ok((vector(row, 0)?.words().len() as i64).into())),
    ("operator||(tsvector, tsvector) tsvector", |row| printed(vector(row, 0)?.followed_by(vector(row, 1)?))),
    ("setweight(tsvector, text) tsvector; setweight(tsvector, text, text[]) tsvector", |row| {
        let chosen = row.texts(2);
        let is_chosen = |word: &str| row.given.len() == 2 || chosen.contains(&Some(word));
        printed(vector(row, 0)?.with_weight(Weight::named(row.text(1))?, is_chosen))
    }),
    ("strip(tsvector) tsvector", |row| printed(vector(row, 0)?.without_positions())),
    ("ts_delete(tsvector, text) tsvector; ts_delete(tsvector, text[]) tsvector", |row| {
        let removed = row.texts(1);
        printed(vector(row, 0)?.without(|word| removed.contains(&Some(word))))
    }),
    ("ts_filter(tsvector, text[]) tsvector", |row| {
        let weights = row.texts(1).into_iter().map(|name| Weight::named(name.unwrap_or_default()));
        printed(vector(row, 0)?.with_only(&weights.collect::<Answer<Vec<_>>>()?))
    }),
];

const QUERIES: FunctionTable = &[
    ("to_tsquery(text) tsquery; to_tsquery(config text, text) tsquery", |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(Query::parse(Some(configuration), text)?)
    }),
    ("plainto_tsquery(text) tsquery; plainto_tsquery(config text, text) tsquery", |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(Query::of_words(configuration, text, Operator::And)?)
    }),
    ("phraseto_tsquery(text) tsquery; phraseto_tsquery(config text, text) tsquery", |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(Query::of_words(configuration, text, Operator::Phrase(1))?)
    }),
    ("websearch_to_tsquery(text) tsquery; websearch_to_tsquery(config text, text) tsquery", |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(Query::of_web_search(configuration, text)?)
    }),
    ("operator&&(tsquery, tsquery) tsquery", |row| combined(row, Operator::And)),
    ("operator||(tsquery, tsquery) tsquery", |row| combined(row, Operator::Or)),
    ("operator<->(tsquery, tsquery) tsquery; tsquery_phrase(tsquery, tsquery) tsquery", |row| {
        combined(row, Operator::Phrase(1))
    }),
    ("tsquery_phrase(tsquery, tsquery, int) tsquery", |row| combined(row, Operator::phrase(row.int(2))?)),
    ("tsquery_not(tsquery) tsquery", |row| printed(query(row, 0)?.negated()?)),
    ("numnode(tsquery) int", |row| Ok((query(row, 0)?.parts() as i64).into())),
];

const RESULTS: FunctionTable = &[
    (MATCH, |row| {
        let at = document_position(row.given);
        Ok(query(row, 1 - at)?.matches_printed(row.text(at))?.into())
    }),
    ("operator@@(text, tsquery) bool", |row| {
        let mut cache = LexemeCache::new(Configuration::default());
        Ok(query(row, 1)?.matches(&TextVector::of_text(&mut cache, text(row, 0)?)).into())
    }),
    (RANKS, |row| {
        let at = document_position(row.given);
        Ok(f64::from(rank(row.name, &ranking(row, at)?, row.text(at), &query(row, at + 1)?)?).into())
    }),
    ("ts_headline(config text, text, tsquery) text; ts_headline(config text, text, tsquery, text) text", |row| {
        excerpt(row, Configuration::named(row.text(0))?, 1)
    }),
    ("ts_headline(text, tsquery) text; ts_headline(text, tsquery, text) text", |row| {
        excerpt(row, Configuration::default(), 0)
    }),
];

const SPELLINGS: FunctionTable = &[
    ("unaccent(text) text", |row| Ok(unaccent(row.text(0)).into())),
    ("show_trgm(text) text[]", |row| Ok(Trigrams::of(row.text(0)).texts().collect())),
    (SIMILARITY, |row| Ok(f64::from(similarity(row)).into())),
    (IS_SIMILAR, |row| reaches(similarity(row), SIMILAR)),
    ("operator<->(text, text) float4", |row| distance(similarity(row))),
    ("word_similarity(text, text) float4", |row| Ok(f64::from(within(row, 0, Extent::Trigrams)?).into())),
    ("operator<%(text, text) bool", |row| reaches(within(row, 0, Extent::Trigrams)?, SIMILAR_WORD)),
    ("operator%>(text, text) bool", |row| reaches(within(row, 1, Extent::Trigrams)?, SIMILAR_WORD)),
    ("operator<<->(text, text) float4", |row| distance(within(row, 0, Extent::Trigrams)?)),
    ("operator<->>(text, text) float4", |row| distance(within(row, 1, Extent::Trigrams)?)),
    ("strict_word_similarity(text, text) float4", |row| Ok(f64::from(within(row, 0, Extent::Words)?).into())),
    ("operator<<%(text, text) bool", |row| reaches(within(row, 0, Extent::Words)?, SIMILAR_WHOLE_WORD)),
    ("operator%>>(text, text) bool", |row| reaches(within(row, 1, Extent::Words)?, SIMILAR_WHOLE_WORD)),
    ("operator<<<->(text, text) float4", |row| distance(within(row, 0, Extent::Words)?)),
    ("operator<->>>(text, text) float4", |row| distance(within(row, 1, Extent::Words)?)),
];

/// Makes a call that stems words use the stems of PostgreSQL 18. `parameters` are the types of its signature.
pub fn use_newer_stems(call: &mut ScalarFunction, parameters: &[Type]) {
    let newer = |name: Expr| overloaded("daybook_newer_stems", "UTC").call(vec![name]);
    let default = || lit(Configuration::default().name() + NEWER_STEMS);
    let has_configuration = match (call.name(), parameters) {
        ("to_tsvector", _) | ("ts_headline", _) => parameters.get(1) == Some(&Type::Text),
        (name, _) if name.ends_with("to_tsquery") => parameters.len() == 2,
        ("operator@@", [Type::Text, _]) => {
            call.args[0] = overloaded("to_tsvector", "UTC").call(vec![default(), std::mem::take(&mut call.args[0])]);
            return;
        }
        _ => return,
    };

    if has_configuration {
        call.args[0] = newer(std::mem::take(&mut call.args[0]));
    } else {
        call.args.insert(0, default());
    }
}

fn printed(value: impl ToString) -> Answer {
    Ok(value.to_string().into())
}

fn vector<'a>(row: &Row<'a>, at: usize) -> Answer<TextVector<'a>> {
    TextVector::parse(row.text(at))
}

fn query(row: &Row<'_>, at: usize) -> Answer<Query> {
    Query::parse(None, row.text(at))
}

/// Refuses JSON, of which PostgreSQL would search only the strings.
fn text<'a>(row: &Row<'a>, at: usize) -> Answer<&'a str> {
    if row.given[at].is_json() {
        let error = SqlError::unsupported(format!("{} does not accept JSON", row.name));
        return Err(error.with_hint("select its texts with ->>"));
    }
    Ok(row.text(at))
}

/// The text at `at`, or before it if the call names no configuration.
fn configured<'a>(row: &Row<'a>, at: usize) -> Answer<(Configuration, &'a str)> {
    if row.given.len() > at {
        Ok((Configuration::named(row.text(0))?, text(row, at)?))
    } else {
        Ok((Configuration::default(), text(row, at - 1)?))
    }
}

fn combined(row: &Row<'_>, operator: Operator) -> Answer {
    printed(query(row, 0)?.combined(operator, query(row, 1)?)?)
}

/// Where a match or a rank has its `tsvector`.
fn document_position(given: &[Type]) -> usize {
    given.iter().position(|kind| matches!(kind, Type::Captured(own) if own.is_tsvector())).unwrap_or(0)
}

fn rank(name: &str, ranking: &Ranking, document: &str, query: &Query) -> Answer<f32> {
    let by = if name == "ts_rank" { Ranking::by_frequency } else { Ranking::by_covers };
    by(ranking, &TextVector::parse(document)?, query)
}

/// The vector is at `at`. The weights can precede it, and the normalization can follow the query.
fn ranking(row: &Row<'_>, at: usize) -> Answer<Ranking> {
    let weight = |text: &str| {
        let invalid = |_| SqlError::invalid_parameter("the weights must be an array of four numbers");
        text.trim().parse::<f32>().map_err(invalid)
    };
    let weights = (at > 0).then(|| row.text(0).trim().trim_matches(['{', '}']).split(',').map(weight));
    let weights = weights.map(Iterator::collect::<Answer<Vec<_>>>).transpose()?;
    let normalization = if row.given.len() > at + 2 { row.int(at + 2) } else { 0 };
    Ranking::new(weights.as_deref(), normalization)
}

/// The document is at `at`. The options can follow the query.
fn excerpt(row: &Row<'_>, configuration: Configuration, at: usize) -> Answer {
    let options = if row.given.len() > at + 2 { row.text(at + 2) } else { "" };
    headline(configuration, text(row, at)?, &query(row, at + 1)?, options).map(Datum::Text)
}

fn similarity(row: &Row<'_>) -> f32 {
    Trigrams::of(row.text(0)).similarity(&Trigrams::of(row.text(1)))
}

/// The similarity of the argument at `searched` with a part of the other one.
fn within(row: &Row<'_>, searched: usize, extent: Extent) -> Answer<f32> {
    Trigrams::of(row.text(searched)).similarity_within(row.text(1 - searched), extent)
}

fn reaches(similarity: f32, threshold: f64) -> Answer {
    Ok((f64::from(similarity) >= threshold).into())
}

fn distance(similarity: f32) -> Answer {
    Ok(f64::from(1.0 - similarity).into())
}
