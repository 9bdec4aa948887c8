//! `ts_rank` and `ts_rank_cd`, which say how well a document matches a query. They use nothing of other documents.
//!
//! PostgreSQL computes some steps with single and others with double precision. The same steps give the same digits.

use daybook_text::{SqlError, sqlstate};

use crate::query::{Node, Operator, Query, Term};
use crate::vector::{Lexeme, POSITION_MAX, Position, TextVector, Weight};
use crate::{Result, check_interruption};

const DEFAULT_WEIGHTS: [f32; 4] = [0.1, 0.2, 0.4, 1.0];
/// The sum of `1 / n²`, which is what endless repeats of a word add up to.
const REPEATS_SUM: f64 = 1.644_934_066_85;
/// Stands for the positions of a stripped lexeme.
const UNKNOWN: &[Position] = &[Position { at: POSITION_MAX, weight: Weight::D }];

/// The bits of the argument `normalization`, by what they divide a rank by.
const LOG_OF_WORDS: i64 = 1;
const WORDS: i64 = 2;
const COVER_DISTANCE: i64 = 4;
const LEXEMES: i64 = 8;
const LOG_OF_LEXEMES: i64 = 16;
const ITSELF_PLUS_ONE: i64 = 32;

pub struct Ranking {
    /// From `D` to `A`.
    weights: [f32; 4],
    normalization: i64,
}

impl Ranking {
    /// A negative weight stands for its default.
    pub fn new(weights: Option<&[f32]>, normalization: i64) -> Result<Self> {
        let Some(given) = weights.unwrap_or(&DEFAULT_WEIGHTS).first_chunk::<4>() else {
            return Err(
                SqlError::new(sqlstate::DATA_EXCEPTION, "array of weight is too short").with_hint("give four weights")
            );
        };
        if given.iter().any(|weight| *weight > 1.0) {
            return Err(SqlError::invalid_parameter("weight out of range").with_hint("use weights of at most 1"));
        }
        let weights = std::array::from_fn(|at| if given[at] >= 0.0 { given[at] } else { DEFAULT_WEIGHTS[at] });
        Ok(Self { weights, normalization })
    }

    /// Whether a rank with this `normalization` depends only on the lexemes that its query has.
    pub fn ignores_other_lexemes(normalization: i64) -> bool {
        normalization & (LOG_OF_WORDS | WORDS | LEXEMES | LOG_OF_LEXEMES) == 0
    }

    /// `ts_rank`: by the distances between the words if the query needs several, and otherwise by their frequency.
    pub fn by_frequency(&self, document: &TextVector<'_>, query: &Query) -> Result<f32> {
        let mut terms = query.terms();
        terms.sort_by_key(|term| &term.word);
        terms.dedup_by_key(|term| &term.word);
        if document.0.is_empty() || terms.is_empty() {
            return Ok(0.0);
        }

        let needs_several =
            matches!(query.root, Some(Node::Both(Operator::And | Operator::Phrase(_), _))) && terms.len() > 1;
        let rank = if needs_several { self.of_pairs(document, &terms)? } else { self.of_repeats(document, &terms) };
        let divisors = self.divisors(document, libm::log(2.0), None);
        let rank = divisors.into_iter().flatten().fold(rank, |rank, divisor| (f64::from(rank) / divisor) as f32);
        Ok(if self.has(ITSELF_PLUS_ONE) { rank / (rank + 1.0) } else { rank })
    }

    /// `ts_rank_cd`: by the *covers*, which are the shortest parts of the document that match. Short ones count most.
    pub fn by_covers(&self, document: &TextVector<'_>, query: &Query) -> Result<f32> {
        let mut hits = Vec::new();
        for term in query.terms() {
            check_interruption()?;
            for Lexeme { word, positions } in document.find(term) {
                hits.extend(positions.iter().filter(|own| term.allows(own.weight)).map(|own| (*own, &**word)));
            }
        }
        hits.sort_unstable();
        hits.dedup();

        let mut rank = 0.0;
        let mut centers = Vec::new();
        let mut rest = &hits[..];
        while let Some((first, last)) = next_cover(rest, query)? {
            let cover = &rest[first..=last];
            let [start, end] = [first, last].map(|at| usize::from(rest[at].0.at));
            let inverse_sum: f64 = cover.iter().map(|(position, _)| 1.0 / f64::from(self.weight(position))).sum();
            let others = (end - start).checked_sub(last - first).unwrap_or((last - first) / 2);
            rank += cover.len() as f64 / inverse_sum / (1 + others) as f64;
            centers.push((start + end) as f64 / 2.0);
            rest = &rest[first + 1..];
        }
        if centers.is_empty() {
            return Ok(0.0);
        }

        let closeness: f64 =
            centers.windows(2).filter(|pair| pair[1] > pair[0]).map(|pair| 1.0 / (pair[1] - pair[0])).sum();
        let distance = (closeness > 0.0).then(|| centers.len() as f64 / closeness);
        let rank =
            self.divisors(document, 1.0, distance).into_iter().flatten().fold(rank, |rank, divisor| rank / divisor);
        Ok(if self.has(ITSELF_PLUS_ONE) { rank / (rank + 1.0) } else { rank } as f32)
    }

    fn of_repeats(&self, document: &TextVector<'_>, terms: &[&Term]) -> f32 {
        let mut rank = 0.0_f32;
        for lexeme in terms.iter().flat_map(|term| document.find(term)) {
            // Each repeat counts less, except that the one with the highest weight counts in full.
            let mut sum = 0.0;
            let mut best = (-1.0, 0.0);
            for (number, position) in (1..).zip(positions(lexeme)) {
                let weight = self.weight(position);
                let share = weight / (number * number) as f32;
                sum += share;
                if weight > best.0 {
                    best = (weight, share);
                }
            }
            rank = (f64::from(rank) + f64::from(best.0 + sum - best.1) / REPEATS_SUM) as f32;
        }
        rank / terms.len() as f32
    }

    fn of_pairs(&self, document: &TextVector<'_>, terms: &[&Term]) -> Result<f32> {
        let mut rank: Option<f32> = None;
        let mut earlier: Vec<&Lexeme<'_>> = Vec::new();
        for term in terms {
            let found = document.find(term);
            for (own, other) in found.iter().flat_map(|own| earlier.iter().map(move |other| (own, other))) {
                check_interruption()?;
                let is_unknown = own.positions.is_empty() || other.positions.is_empty();
                for (one, two) in
                    positions(own).iter().flat_map(|one| positions(other).iter().map(move |two| (one, two)))
                {
                    let distance = one.at.abs_diff(two.at);
                    if distance > 0 || is_unknown {
                        let product = self.weight(one) * self.weight(two) * closeness(distance);
                        let pair = f64::from(product).sqrt() as f32;
                        rank = Some(
                            rank.map_or(pair, |rank| (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(pair))) as f32),
                        );
                    }
                }
            }
            earlier.extend(found.last());
        }
        Ok(rank.unwrap_or(1e-20))
    }

    /// What the normalization divides by, in this order. The logarithm of the words is divided by `log_unit`.
    fn divisors(&self, document: &TextVector<'_>, log_unit: f64, cover_distance: Option<f64>) -> [Option<f64>; 5] {
        let words = || document.0.iter().map(|lexeme| positions(lexeme).len()).sum::<usize>() as f64;
        let lexemes = document.0.len() as f64;
        [
            self.has(LOG_OF_WORDS).then(|| libm::log(words() + 1.0) / log_unit),
            self.has(WORDS).then(words),
            cover_distance.filter(|_| self.has(COVER_DISTANCE)),
            self.has(LEXEMES).then_some(lexemes),
            self.has(LOG_OF_LEXEMES).then(|| libm::log(lexemes + 1.0) / libm::log(2.0)),
        ]
    }

    fn has(&self, bit: i64) -> bool {
        self.normalization & bit != 0
    }

    fn weight(&self, position: &Position) -> f32 {
        self.weights[position.weight as usize]
    }
}

fn positions<'l>(lexeme: &'l Lexeme<'_>) -> &'l [Position] {
    if lexeme.positions.is_empty() { UNKNOWN } else { &lexeme.positions }
}

/// 0 is an unknown distance.
fn closeness(distance: u16) -> f32 {
    match distance {
        1..=100 => (1.0 / (1.005 + 0.05 * libm::exp(f64::from(distance) / 1.5 - 2.0))) as f32,
        _ => 1e-30,
    }
}

/// The first and the last of the `hits` of the cover that ends first.
fn next_cover(hits: &[(Position, &str)], query: &Query) -> Result<Option<(usize, usize)>> {
    let matches = |hits: &[(Position, &str)]| {
        check_interruption()?;
        Ok::<_, SqlError>(query.holds(&|term| {
            let own = hits.iter().filter(|(position, word)| term.allows(position.weight) && term.accepts(word));
            Some(own.map(|(position, _)| position.at.into()).collect())
        }))
    };

    for last in 0..hits.len() {
        if matches(&hits[..=last])? {
            for first in (0..=last).rev() {
                if matches(&hits[first..=last])? {
                    return Ok(Some((first, last)));
                }
            }
        }
    }
    Ok(None)
}
