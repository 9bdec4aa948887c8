//! The inverted index of one chunk: for each term, the rows that have it (its *postings*).
//!
//! The terms are sorted and divided into blocks, each with a checksum. Only the first term of each block is in memory, so a
//! lookup reads one block. A term of a document also has its positions in each row, as the text of a `tsvector` has them. A
//! match and a rank then need neither the text nor the stored `tsvector`. `docs/formats/column-cache.md` has the format.

use std::ops::Range;

use datafusion::arrow::array::{ArrayRef, StringArray, StringBuilder};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::common::Result;
use daybook_function::TermKind;
use daybook_search::{Query, Requirement, TextVector};
use hashbrown::HashMap;

use super::{IndexSummary, SearchIndex};
use crate::column_cache::hot::RowMask;
use crate::column_cache::{CacheError, Chunk};
use crate::row_format::{put_varint, take_varint};

/// A block ends with the term that fills it.
const BLOCK_BYTES: usize = 8 << 10;

/// Its first term, and its bytes.
type Block = (Vec<u8>, Vec<u8>);

#[derive(Default)]
struct NewPostings {
    /// The row after the last one.
    end: usize,
    rows: Vec<u8>,
    details: Vec<u8>,
}

struct Postings<'a> {
    term: &'a [u8],
    /// For each row, how many rows lie between it and the previous one.
    rows: &'a [u8],
    /// For each row, a text that ends with a space. Empty unless the terms are lexemes.
    details: &'a [u8],
}

pub(super) fn encode(
    kind: TermKind,
    batches: impl Iterator<Item = Result<ArrayRef>>,
) -> Result<Vec<Block>, CacheError> {
    let mut terms = HashMap::<Vec<u8>, NewPostings>::new();
    let mut first = 0;
    for values in batches {
        let values = values?;
        kind.visit(&values, &mut |row, term, detail| {
            let postings = terms.entry_ref(term).or_default();
            let Some(skipped) = (first + row).checked_sub(postings.end) else { return };
            put_varint(&mut postings.rows, skipped as u64);
            postings.end = first + row + 1;
            if kind == TermKind::Lexemes {
                postings.details.extend_from_slice(detail.as_bytes());
                postings.details.push(b' ');
            }
        })?;
        first += values.len();
    }

    let mut terms = Vec::from_iter(terms);
    terms.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let mut blocks = Vec::<Block>::new();
    for (term, NewPostings { rows, details, .. }) in terms {
        // A frequent term begins a block, so that the lookup of a rare one does not read it.
        if blocks.last().is_none_or(|(_, bytes)| bytes.len() + rows.len() + details.len() > BLOCK_BYTES) {
            blocks.push((term.clone(), Vec::new()));
        }
        let (_, block) = blocks.last_mut().expect("a block was just added");
        for part in [term, rows, details] {
            put_varint(block, part.len() as u64);
            block.extend(part);
        }
    }
    Ok(blocks)
}

impl Chunk {
    /// The rows that meet `requirement`. `None` if the chunk lacks the index.
    pub(crate) fn rows_meeting(
        &self,
        index: &SearchIndex,
        requirement: &Requirement,
    ) -> Result<Option<RowMask>, CacheError> {
        self.index(index).map(|own| self.meeting(own, requirement)).transpose()
    }

    /// For each of `rows`, or of all, a `tsvector` with those of its lexemes that `query` has. `None` if the chunk lacks the index.
    pub(crate) fn found_lexemes(
        &self,
        index: &SearchIndex,
        query: &Query,
        rows: Option<&BooleanBuffer>,
    ) -> Result<Option<StringArray>, CacheError> {
        let Some(own) = self.index(index) else { return Ok(None) };
        let mut texts = Vec::new();
        let mut found = Vec::<(usize, Range<usize>)>::new();
        for (word, is_prefix) in query.lexemes() {
            self.visit_postings(own, word.as_bytes(), is_prefix, |postings| {
                let word = TextVector::printed_word(&String::from_utf8_lossy(postings.term));
                let all = postings.rows().zip(postings.details.split_inclusive(|byte| *byte == b' '));
                for (row, detail) in all.filter(|(row, _)| rows.is_none_or(|rows| rows.value(*row))) {
                    let start = texts.len();
                    texts.extend_from_slice(word.as_bytes());
                    texts.extend_from_slice(detail);
                    found.push((row, start..texts.len()));
                }
            })?;
        }
        found.sort_by_key(|(row, _)| *row);

        let texts = String::from_utf8(texts).map_err(|_| CacheError::Damaged)?;
        let mut documents = StringBuilder::with_capacity(found.len(), texts.len());
        let mut found = found.into_iter().peekable();
        let all = BooleanBuffer::new_set(if rows.is_none() { self.rows() } else { 0 });
        for row in rows.unwrap_or(&all).set_indices() {
            while let Some((_, bytes)) = found.next_if(|(own, _)| *own == row) {
                std::fmt::Write::write_str(&mut documents, &texts[bytes]).map_err(CacheError::of_source)?;
            }
            documents.append_value("");
        }
        Ok(Some(documents.finish()))
    }

    fn meeting(&self, index: &IndexSummary, requirement: &Requirement) -> Result<RowMask, CacheError> {
        let (count, members) = match requirement {
            Requirement::AtLeast(count, members) => (*count, members),
            Requirement::Term(term) | Requirement::Prefix(term) => {
                let mut rows = RowMask::none(self.rows());
                let is_prefix = matches!(requirement, Requirement::Prefix(_));
                self.visit_postings(index, term, is_prefix, |postings| {
                    postings.rows().for_each(|row| rows.insert(row))
                })?;
                return Ok(rows);
            }
        };

        // Each mask has the rows that fail at most as many members as its index says. Most requirements allow no failure.
        let Some(failures_max) = members.len().checked_sub(count) else { return Ok(RowMask::none(self.rows())) };
        if count == 1 {
            let mut rows = RowMask::none(self.rows());
            members.iter().try_for_each(|member| self.meeting(index, member).map(|own| rows.add(&own)))?;
            return Ok(rows);
        }
        let mut by_failures = vec![RowMask::all(self.rows()); failures_max + 1];
        for member in members {
            if by_failures[failures_max].count() == 0 {
                break;
            }
            daybook_query::check_interruption().map_err(CacheError::of_source)?;

            let own = self.meeting(index, member)?;
            for failures in (0..=failures_max).rev() {
                let (fewer, rest) = by_failures.split_at_mut(failures);
                rest[0].intersect(&own);
                fewer.last().iter().for_each(|fewer| rest[0].add(fewer));
            }
        }
        Ok(by_failures.swap_remove(failures_max))
    }

    fn visit_postings(
        &self,
        index: &IndexSummary,
        term: &[u8],
        is_prefix: bool,
        mut visit: impl FnMut(&Postings<'_>),
    ) -> Result<(), CacheError> {
        let is_wanted = |other: &[u8]| if is_prefix { other.starts_with(term) } else { other == term };
        let after = index.blocks.partition_point(|(first, _)| first[..] <= *term);
        let further = index.blocks[after..].iter().take_while(|(first, _)| is_wanted(first)).count();

        for (_, extent) in &index.blocks[after.saturating_sub(1)..after + further] {
            let block = self.read_extent(extent)?;
            let mut rest = &block[..];
            let all = std::iter::from_fn(|| Postings::read(&mut rest)).skip_while(|postings| postings.term < term);
            all.take_while(|postings| is_wanted(postings.term)).for_each(|postings| visit(&postings));
        }
        Ok(())
    }
}

impl<'a> Postings<'a> {
    fn read(block: &mut &'a [u8]) -> Option<Self> {
        let mut part = || take_varint(block).and_then(|length| block.split_off(..length as usize));
        Some(Self { term: part()?, rows: part()?, details: part()? })
    }

    fn rows(&self) -> impl Iterator<Item = usize> {
        let mut rest = self.rows;
        let mut end = 0;
        std::iter::from_fn(move || {
            end += take_varint(&mut rest)? as usize + 1;
            Some(end - 1)
        })
    }
}
