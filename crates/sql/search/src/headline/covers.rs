//! Finds the *covers* of a query in a document: the shortest runs of tokens that have a match of each required part.

use super::Run;
use crate::configuration::Word;
use crate::matching::Find;
use crate::query::{Node, Operator, Query, Term};
use crate::{Result, check_interruption};

/// The ascending positions of one required part: a term, a phrase, or alternatives.
type Places = Vec<u32>;

/// Alternatives of conjunctions multiply their parts. Further ones are ignored, which can only omit covers.
const PARTS_MAX: usize = 256;

/// In the order of their beginnings.
pub(super) fn find(words: &[Word<'_>], query: &Query) -> Result<Vec<Run>> {
    let terms = query.terms();
    let hits =
        words.iter().enumerate().filter_map(|(at, word)| Some((at, u32::from(word.position), word.lexeme.as_deref()?)));
    let hits = Vec::from_iter(hits.filter(|(_, _, lexeme)| terms.iter().any(|term| term.accepts(lexeme))));
    let positions = |hits: &[(usize, u32, &str)], term: &Term| {
        Some(hits.iter().filter(|(_, _, lexeme)| term.accepts(lexeme)).map(|(_, position, _)| *position).collect())
    };
    let parts = query.root.as_ref().and_then(|root| required(root, &|term| positions(&hits, term))).unwrap_or_default();

    let mut covers = Vec::new();
    let mut from = 0;
    while let Some((start, end)) = next_span(&parts, from) {
        check_interruption()?;
        let within = &hits[hits.partition_point(|hit| hit.1 < start)..hits.partition_point(|hit| hit.1 <= end)];
        if let Some((first, last)) = within.first().zip(within.last())
            && query.holds(&|term| positions(within, term))
        {
            covers.push(first.0..=last.0);
        }
        from = start + 1;
    }
    Ok(covers)
}

/// The first span from the position `from` on that has a match of each part. A part has the width of its matches.
fn next_span(parts: &[(Places, u32)], from: u32) -> Option<(u32, u32)> {
    let first_end = |(ends, width): &(Places, u32)| ends.get(ends.partition_point(|end| *end < from + width)).copied();
    let end = parts.iter().map(first_end).collect::<Option<Vec<_>>>()?.into_iter().max()?;
    let last_start = |(ends, width): &(Places, u32)| ends[ends.partition_point(|own| *own <= end) - 1] - width;
    Some((parts.iter().map(last_start).min()?, end))
}

/// `None` if the document does not match.
fn required(node: &Node, find: Find<'_>) -> Option<Vec<(Places, u32)>> {
    match node {
        Node::Not(operand) => (!operand.holds(find)).then(Vec::new),
        Node::Both(Operator::And, sides) => Some([required(&sides[0], find)?, required(&sides[1], find)?].concat()),
        Node::Both(Operator::Or, sides) => match (required(&sides[0], find), required(&sides[1], find)) {
            (Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
                let either = pairs.take(PARTS_MAX).map(|(left, right)| {
                    let mut ends = [&left.0[..], &right.0].concat();
                    ends.sort_unstable();
                    ends.dedup();
                    (ends, left.1.max(right.1))
                });
                Some(either.collect())
            }
            (left, right) => left.into_iter().chain(right).max_by_key(Vec::len),
        },
        Node::Term(_) | Node::Both(Operator::Phrase(_), _) => {
            let spans = node.spans(find).filter(|spans| spans.exist())?;
            Some(if spans.is_listed() { vec![(spans.ends, spans.width)] } else { Vec::new() })
        }
    }
}
