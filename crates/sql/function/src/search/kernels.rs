//! Computes the frequent functions of search for a whole batch, so that a query is parsed once, and a word is stemmed once.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, Float32Array, StringArray, StringBuilder};
use daybook_search::{LexemeCache, TextVector, Trigrams};

use super::{
    IS_SIMILAR, MATCH, RANKS, SIMILAR, SIMILARITY, TO_TSVECTOR, configured, document_position, query, rank, ranking,
};
use crate::overloads::{Answer, Batch, Kernels, RESULT_BYTES_MAX};
use crate::work_limit::check_interruption;

/// An index returns only the lexemes of the query, so many documents have the same short text.
const REMEMBERED_BYTES_MAX: usize = 24;

pub(crate) const KERNELS: Kernels = &[
    (TO_TSVECTOR, |batch| {
        let at = batch.first.given.len() - 1;
        (0..at).try_for_each(|other| batch.constant(other).map(drop))?;
        let texts = batch.texts(at).filter(|texts| !texts.value_data().is_empty())?;
        let mut cache = LexemeCache::new(configured(&batch.first, 1).ok()?.0);

        let mut vectors = StringBuilder::with_capacity(batch.rows(), 0);
        for text in texts {
            if check_interruption().is_err() || vectors.values_slice().len() > RESULT_BYTES_MAX {
                return None;
            }
            let written = text.map(|text| write!(vectors, "{}", TextVector::of_text(&mut cache, text)));
            vectors.append_option(written.transpose().ok()?.map(|()| ""));
        }
        Some(Arc::new(vectors.finish()))
    }),
    (MATCH, |batch| {
        let at = document_position(batch.first.given);
        let query = query(batch.constant(1 - at)?, 1 - at).ok()?;
        array_of::<_, BooleanArray>(each_text(batch.texts(at)?, |document| query.matches_printed(document))?)
    }),
    (RANKS, |batch| {
        let at = document_position(batch.first.given);
        let mut others = (0..batch.first.given.len()).filter(|other| *other != at);
        others.try_for_each(|other| batch.constant(other).map(drop))?;

        let query = query(&batch.first, at + 1).ok()?;
        let ranking = ranking(&batch.first, at).ok()?;
        let ranks = each_text(batch.texts(at)?, |document| rank(batch.first.name, &ranking, document, &query))?;
        array_of::<_, Float32Array>(ranks)
    }),
    (SIMILARITY, |batch| array_of::<_, Float32Array>(similarities(batch)?)),
    (IS_SIMILAR, |batch| {
        let reaches = |similarity: Option<f32>| Some(f64::from(similarity?) >= SIMILAR);
        array_of::<_, BooleanArray>(similarities(batch)?.into_iter().map(reaches).collect())
    }),
];

fn similarities(batch: &Batch<'_>) -> Option<Vec<Option<f32>>> {
    let at = usize::from(batch.constant(1).is_some());
    let searched = Trigrams::of(batch.constant(at)?.text(at));
    each_text(batch.texts(1 - at)?, |text| Ok(searched.similarity(&Trigrams::of(text))))
}

/// `None` after an error or an interruption.
fn each_text<T: Copy>(texts: &StringArray, compute: impl Fn(&str) -> Answer<T>) -> Option<Vec<Option<T>>> {
    let mut known = HashMap::<&str, T>::new();
    let result = |text| {
        let Some(text): Option<&str> = text else { return Some(None) };
        let is_short = text.len() <= REMEMBERED_BYTES_MAX;
        if let Some(result) = is_short.then(|| known.get(text)).flatten() {
            return Some(Some(*result));
        }

        let result = check_interruption().and_then(|()| compute(text)).ok()?;
        known.extend(is_short.then_some((text, result)));
        Some(Some(result))
    };
    texts.iter().map(result).collect()
}

fn array_of<T, A: From<Vec<Option<T>>> + datafusion::arrow::array::Array + 'static>(
    results: Vec<Option<T>>,
) -> Option<ArrayRef> {
    Some(Arc::new(A::from(results)))
}
