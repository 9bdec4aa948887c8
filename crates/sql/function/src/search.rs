//! The functions and operators of full-text search, `pg_trgm` and `unaccent`, which the crate `sql/search` computes.
//!
//! A `tsvector` and a `tsquery` are stored as the text that PostgreSQL prints, like the types of `captured_types.rs`. A
//! parameter with the label `config` names a configuration.

use daybook_search::{
    Configuration, Extent, Operator, Query, Ranking, TextVector, Trigrams, Weight, headline, unaccent,
};
use daybook_text::SqlError;

use crate::overloads::{Answer, Datum, FunctionTable, Row};

pub(super) const TABLES: [FunctionTable; 4] = [VECTORS, QUERIES, RESULTS, SPELLINGS];
/// The label of the parameters whose constants are checked before a query runs.
pub(super) const CONFIGURATION: &str = "config";

/// The defaults of `pg_trgm`, from which its operators are true.
const SIMILAR: f64 = 0.3;
const SIMILAR_WORD: f64 = 0.6;
const SIMILAR_WHOLE_WORD: f64 = 0.5;

const VECTORS: FunctionTable = &[
    ("daybook_regconfig(config any) text", |row| Ok(Configuration::named(row.text(0))?.name().into())),
    ("to_tsvector(text) tsvector; to_tsvector(config text, text) tsvector", |row| {
        let (configuration, text) = configured(row, 1)?;
        printed(TextVector::of_text(configuration, text))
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
    ("operator@@(tsvector, tsquery) bool", |row| Ok(query(row, 1)?.matches_printed(row.text(0))?.into())),
    ("operator@@(tsquery, tsvector) bool", |row| Ok(query(row, 0)?.matches_printed(row.text(1))?.into())),
    ("operator@@(text, tsquery) bool", |row| {
        Ok(query(row, 1)?.matches(&TextVector::of_text(Configuration::default(), text(row, 0)?)).into())
    }),
    ("ts_rank(tsvector, tsquery) float4; ts_rank(tsvector, tsquery, int) float4", |row| {
        rank(row, 0, Ranking::by_frequency)
    }),
    ("ts_rank(any, tsvector, tsquery) float4; ts_rank(any, tsvector, tsquery, int) float4", |row| {
        rank(row, 1, Ranking::by_frequency)
    }),
    ("ts_rank_cd(tsvector, tsquery) float4; ts_rank_cd(tsvector, tsquery, int) float4", |row| {
        rank(row, 0, Ranking::by_covers)
    }),
    ("ts_rank_cd(any, tsvector, tsquery) float4; ts_rank_cd(any, tsvector, tsquery, int) float4", |row| {
        rank(row, 1, Ranking::by_covers)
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
    ("similarity(text, text) float4", |row| Ok(f64::from(similarity(row)).into())),
    ("operator%(text, text) bool", |row| reaches(similarity(row), SIMILAR)),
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

/// The vector is at `at`. The weights can precede it, and the normalization can follow the query.
fn rank(row: &Row<'_>, at: usize, by: fn(&Ranking, &TextVector<'_>, &Query) -> Answer<f32>) -> Answer {
    let weight = |text: &str| {
        let invalid = |_| SqlError::invalid_parameter("the weights must be an array of four numbers");
        text.trim().parse::<f32>().map_err(invalid)
    };
    let weights = (at > 0).then(|| row.text(0).trim().trim_matches(['{', '}']).split(',').map(weight));
    let weights = weights.map(Iterator::collect::<Answer<Vec<_>>>).transpose()?;
    let normalization = if row.given.len() > at + 2 { row.int(at + 2) } else { 0 };

    let ranking = Ranking::new(weights.as_deref(), normalization)?;
    Ok(f64::from(by(&ranking, &vector(row, at)?, &query(row, at + 1)?)?).into())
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
