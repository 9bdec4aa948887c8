//! The collations of MySQL and MariaDB. A text column that a source copies from such a database must compare as it does
//! there, where `a` can be equal to `Á`. [`Collation::key`] converts a text to one whose bytes compare in that way.
//!
//! A collation gives each character some weights, and compares two texts by their sequences of weights. The files in
//! `collations/` have the weights that the servers report. `collations/measure.py` writes them and describes their format.
//! `locale` has the collations of PostgreSQL.

mod language;
mod locale;

use std::cmp::Ordering;
use std::collections::HashMap;
use std::io::Read;
use std::sync::OnceLock;

use flate2::read::GzDecoder;

pub use self::locale::{LOCALE_KEY, Locale};

/// In the key of a collation that pads: precedes what sorts before a space. It is less than [`END`].
const BEFORE_SPACE: char = '\u{1}';
/// Ends such a key, and stands for the unlimited spaces that pad the text. It is less than the weight of a space.
const END: char = '\u{2}';
/// The first of 65,536 characters for private use.
const PRIVATE_USE: u32 = 0xF_0000;

static COLLATIONS: [Definition; 7] = [
    Definition::new("utf8mb4_bin", true, None),
    Definition::new("utf8mb4_0900_ai_ci", false, Some(include_bytes!("../collations/utf8mb4_0900_ai_ci.gz"))),
    Definition::new("utf8mb4_uca1400_ai_ci", true, Some(include_bytes!("../collations/utf8mb4_uca1400_ai_ci.gz"))),
    Definition::new("utf8mb4_unicode_520_ci", true, Some(include_bytes!("../collations/utf8mb4_unicode_520_ci.gz"))),
    Definition::new("utf8mb4_unicode_ci", true, Some(include_bytes!("../collations/utf8mb4_unicode_ci.gz"))),
    Definition::new("utf8mb4_general_ci", true, Some(include_bytes!("../collations/utf8mb4_general_ci.gz"))),
    Definition::new("latin1_swedish_ci", true, Some(include_bytes!("../collations/latin1_swedish_ci.gz"))),
];

/// A collation of MySQL or MariaDB whose character weights are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Collation(usize);

struct Definition {
    name: &'static str,
    /// Whether texts are compared as if spaces followed them.
    pads: bool,
    /// `None` if each character is its own weight.
    file: Option<&'static [u8]>,
    weights: OnceLock<Weights>,
}

#[derive(Default)]
struct Weights {
    /// In the order of their characters. A character outside them is its own weight.
    runs: Vec<Run>,
    /// The weights of two characters that count as one letter.
    pairs: HashMap<(u32, u32), Vec<u32>>,
}

/// Consecutive characters, whose last weight grows by `step` with each.
struct Run {
    first: u32,
    last: u32,
    step: u32,
    weights: Vec<u32>,
}

impl Collation {
    /// Finds a collation by one of [`Self::names`].
    pub fn named(name: &str) -> Option<Self> {
        Self::names().position(|known| known == name).map(Self)
    }

    pub fn names() -> impl Iterator<Item = &'static str> {
        COLLATIONS.iter().map(|definition| definition.name)
    }

    pub fn name(self) -> &'static str {
        COLLATIONS[self.0].name
    }

    /// The collation for comparing a text in `self` with a text in `other`. The binary one wins against all others, and
    /// `latin1` loses. This relies on their being the first and the last in `COLLATIONS`. `None` if MySQL and MariaDB
    /// refuse that.
    pub fn with(self, other: Self) -> Option<Self> {
        let is_latin1 = |collation: Self| collation.name().starts_with("latin1");
        let first = Self(self.0.min(other.0));
        let second = Self(self.0.max(other.0));
        (first == second || first.is_binary() || is_latin1(second)).then_some(first)
    }

    /// Whether it distinguishes all characters.
    pub fn is_binary(self) -> bool {
        COLLATIONS[self.0].file.is_none()
    }

    /// A text whose bytes compare as `text` does in this collation.
    pub fn key(self, text: &str) -> String {
        let weights = self.weights();
        let mut key = String::with_capacity(text.len() * 3);
        if !COLLATIONS[self.0].pads {
            weights.of_text(text, |weight| key.push(weight));
            return key;
        }

        let mut space = ' ';
        weights.of_character(' ', |weight| space = weight);
        // Whether spaces sort before or after the end of a text depends on what follows them.
        let mut spaces = 0;
        weights.of_text(text, |weight| match weight.cmp(&space) {
            Ordering::Equal => spaces += 1,
            Ordering::Greater => key.extend(std::iter::repeat_n(space, std::mem::take(&mut spaces)).chain([weight])),
            Ordering::Less => {
                key.extend(std::iter::repeat_n([BEFORE_SPACE, space], std::mem::take(&mut spaces)).flatten());
                key.extend([BEFORE_SPACE, weight]);
            }
        });
        key.push(END);
        key
    }

    /// Converts an operand of `LIKE`, which compares single characters. Those with equal weights become equal.
    pub fn like_text(self, text: &str) -> String {
        let weights = self.weights();
        let convert = |character: char| match weights.run_of(character) {
            _ if matches!(character, '%' | '_' | '\\') || self.is_binary() => character,
            Some(run) if run.weights.len() == 1 => {
                char::from_u32(PRIVATE_USE + run.weights[0] + run.increase(character)).unwrap_or(character)
            }
            _ => character.to_lowercase().next().unwrap_or(character),
        };
        text.chars().map(convert).collect()
    }

    fn weights(self) -> &'static Weights {
        let definition = &COLLATIONS[self.0];
        definition.weights.get_or_init(|| definition.file.map(Weights::read).unwrap_or_default())
    }
}

impl Definition {
    const fn new(name: &'static str, pads: bool, file: Option<&'static [u8]>) -> Self {
        Self { name, pads, file, weights: OnceLock::new() }
    }
}

impl Weights {
    fn read(file: &[u8]) -> Self {
        let mut text = String::new();
        GzDecoder::new(file).read_to_string(&mut text).expect("the file of a collation is compressed text");

        let mut found = Self::default();
        for line in text.lines() {
            let numbers = Vec::from_iter(line.split(' ').filter_map(|word| u32::from_str_radix(word, 16).ok()));
            match (line.starts_with('+'), &numbers[..]) {
                (true, [first, second, weights @ ..]) => drop(found.pairs.insert((*first, *second), weights.to_vec())),
                (false, [first, last, step, weights @ ..]) => {
                    found.runs.push(Run { first: *first, last: *last, step: *step, weights: weights.to_vec() });
                }
                _ => unreachable!("the file of a collation has the line {line}"),
            }
        }
        found
    }

    fn of_text(&self, text: &str, mut take: impl FnMut(char)) {
        let mut characters = text.chars().peekable();
        while let Some(character) = characters.next() {
            let next = characters.peek().filter(|next| !next.is_ascii());
            match next.and_then(|next| self.pairs.get(&(u32::from(character), u32::from(*next)))) {
                Some(weights) => {
                    characters.next();
                    weights.iter().for_each(|weight| take(as_character(*weight)));
                }
                None => self.of_character(character, &mut take),
            }
        }
    }

    fn of_character(&self, character: char, mut take: impl FnMut(char)) {
        let Some(run) = self.run_of(character) else { return take(character) };
        if let Some((last, others)) = run.weights.split_last() {
            others.iter().for_each(|weight| take(as_character(*weight)));
            take(as_character(last + run.increase(character)));
        }
    }

    fn run_of(&self, character: char) -> Option<&Run> {
        let code = u32::from(character);
        // At most 128 runs have ASCII characters.
        let runs = if character.is_ascii() { &self.runs[..self.runs.len().min(128)] } else { &self.runs[..] };
        runs.get(runs.partition_point(|run| run.last < code)).filter(|run| run.first <= code)
    }
}

impl Run {
    fn increase(&self, character: char) -> u32 {
        self.step * (u32::from(character) - self.first)
    }
}

/// Keeps the order of weights, which have 16 bits. The numbers from 0xD800 to 0xDFFF are not characters.
fn as_character(weight: u32) -> char {
    char::from_u32(if weight < 0xD800 { weight } else { weight + 0x800 }).unwrap_or(char::MAX)
}

#[cfg(test)]
mod tests;
