//! The similarities of PostgreSQL's extension `pg_trgm`, which find words in spite of typing errors.
//!
//! A *trigram* is three adjacent characters of a word in lower case, which has two spaces before it and one after it. The
//! similarity of two sets of trigrams is the size of their intersection divided by that of their union.

use hashbrown::HashMap;

use crate::tokens::is_letter_or_digit;
use crate::{Requirement, Result, check_interruption, lowercase};

type Trigram = [char; 3];

/// The distinct trigrams of a text, in ascending order.
pub struct Trigrams(Vec<Trigram>);

/// With which parts of another text a text is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Any run of its trigrams.
    Trigrams,
    /// Any run of its words.
    Words,
}

impl Trigrams {
    pub fn of(text: &str) -> Self {
        let mut all = in_order(text);
        all.sort_unstable();
        all.dedup();
        Self(all)
    }

    pub fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(String::from_iter)
    }

    /// Visits the terms that an index has for `text`. A term can be repeated.
    pub fn visit_terms(text: &str, mut visit: impl FnMut(&[u8])) {
        let mut term = String::new();
        for trigram in in_order(text) {
            term.clear();
            term.extend(trigram.map(folded));
            visit(term.as_bytes());
        }
    }

    /// What a text needs for any of the similarities with these trigrams to reach `threshold`.
    pub fn requirement(&self, threshold: f64) -> Requirement {
        // A similarity has single precision, and so can be rounded up to the threshold.
        let count = (self.0.len() as f64 * threshold * (1.0 - f64::from(f32::EPSILON))).ceil();
        Requirement::AtLeast((count as usize).max(1), self.0.iter().map(term_of).collect())
    }

    /// What a text needs to match a pattern of `LIKE` or `ILIKE`.
    pub fn requirement_of_pattern(pattern: &str) -> Requirement {
        let mut terms = Vec::new();
        // The last characters of the current word. After a wildcard, it is unknown what precedes them.
        let mut known = vec![' '; 2];
        let lower = lowercase(pattern);
        let mut characters = lower.chars().chain([' ']);
        while let Some(next) = characters.next() {
            if matches!(next, '%' | '_') {
                known.clear();
                continue;
            }

            let next = if next == '\\' { characters.next().unwrap_or(' ') } else { next };
            let is_in_word = is_letter_or_digit(next);
            if is_in_word || known.last().is_some_and(|last| *last != ' ') {
                known.push(if is_in_word { next } else { ' ' });
                terms.extend(known.last_chunk().map(term_of));
            }
            if !is_in_word {
                known = vec![' '; 2];
            }
        }
        Requirement::all(terms)
    }

    pub fn similarity(&self, other: &Self) -> f32 {
        self.ratio(other.0.iter().filter(|trigram| self.has(trigram)).count(), other.0.len())
    }

    /// The greatest similarity with a part of `text`. As in PostgreSQL, the beginning of that part only moves forward.
    pub fn similarity_within(&self, text: &str, extent: Extent) -> Result<f32> {
        let all = in_order(text);
        let may_begin = |at: usize| extent == Extent::Trigrams || all[at][..2] == [' ', ' '];
        let may_end = |at: usize| if extent == Extent::Words { all[at][2] == ' ' } else { self.has(&all[at]) };

        let mut best = 0.0_f32;
        let first = (0..all.len()).find(|at| extent == Extent::Words || may_end(*at)).unwrap_or(all.len());
        let mut start = first;
        // For each trigram from `start` on, where it last occurs.
        let mut last_places = HashMap::<Trigram, usize>::new();
        for end in first..all.len() {
            last_places.insert(all[end], end);
            if !may_end(end) {
                continue;
            }
            check_interruption()?;

            let mut common = last_places.keys().filter(|trigram| self.has(trigram)).count();
            let mut distinct = last_places.len();
            let mut chosen = (self.ratio(common, distinct), start);
            for (at, trigram) in all.iter().enumerate().take(end + 1).skip(start) {
                if may_begin(at) && self.ratio(common, distinct) > chosen.0 {
                    chosen = (self.ratio(common, distinct), at);
                }
                if last_places[trigram] == at {
                    distinct -= 1;
                    common -= usize::from(self.has(trigram));
                }
            }
            best = best.max(chosen.0);
            start = chosen.1;
            last_places.retain(|_, at| *at >= start);
        }
        Ok(best)
    }

    fn has(&self, trigram: &Trigram) -> bool {
        self.0.binary_search(trigram).is_ok()
    }

    /// The similarity with `count` trigrams, of which this set has `common`.
    fn ratio(&self, common: usize, count: usize) -> f32 {
        common as f32 / (self.0.len() + count - common).max(1) as f32
    }
}

fn term_of(trigram: &Trigram) -> Requirement {
    Requirement::Term(String::from_iter(trigram.map(folded)).into())
}

/// `ILIKE` also equates some letters that have different lower cases, such as the two forms of sigma.
fn folded(lower: char) -> char {
    if lower.is_ascii() { lower } else { lower.to_uppercase().flat_map(char::to_lowercase).next().unwrap_or(lower) }
}

fn in_order(text: &str) -> Vec<Trigram> {
    let mut all = Vec::with_capacity(text.len() + 1);
    for word in lowercase(text).split(|char| !is_letter_or_digit(char)).filter(|word| !word.is_empty()) {
        let mut trigram = [' '; 3];
        all.extend(word.chars().chain([' ']).map(|next| {
            trigram = [trigram[1], trigram[2], next];
            trigram
        }));
    }
    all
}
