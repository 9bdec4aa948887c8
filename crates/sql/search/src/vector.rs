//! [`TextVector`], a value of the type `tsvector`: the lexemes of a document in the order of their bytes, each with the
//! positions at which it occurs. It is stored as the text that PostgreSQL prints, such as `'jam':2A,7 'printer':1`.

use std::borrow::Cow;
use std::fmt;

use daybook_text::SqlError;
use smallvec::{SmallVec, smallvec};

use crate::query::Term;
use crate::syntax::{Reader, check_length, write_lexeme};
use crate::{LexemeCache, Result};

/// These are PostgreSQL's. A later position counts as the last one, and further positions of a lexeme are dropped.
pub(crate) const LEXEME_BYTES_MAX: usize = 2046;
pub(crate) const POSITION_MAX: u16 = 16_383;
const POSITIONS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct TextVector<'t>(pub(crate) Vec<Lexeme<'t>>);

#[derive(Clone, Debug)]
pub(crate) struct Lexeme<'t> {
    pub word: Cow<'t, str>,
    /// In ascending order. It is empty if they were stripped.
    pub positions: SmallVec<[Position; 4]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub at: u16,
    pub weight: Weight,
}

/// The label of a position. `A` is meant for the most important part of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    D,
    C,
    B,
    A,
}

impl Weight {
    pub(crate) const ALL: [Self; 4] = [Self::A, Self::B, Self::C, Self::D];

    pub fn named(name: &str) -> Result<Self> {
        let weight = name.chars().next().and_then(Self::of_letter);
        weight.ok_or_else(|| {
            SqlError::invalid_parameter(format!("unrecognized weight: \"{name:.80}\"")).with_hint("use A, B, C or D")
        })
    }

    pub(crate) fn of_letter(letter: char) -> Option<Self> {
        Self::ALL.into_iter().find(|weight| weight.letter() == letter.to_ascii_uppercase())
    }

    pub(crate) fn letter(self) -> char {
        char::from(b'D' - self as u8)
    }
}

impl<'t> TextVector<'t> {
    pub fn parse(text: &'t str) -> Result<Self> {
        let mut reader = Reader::new("tsvector", text);
        let mut lexemes = Vec::new();
        while reader.skip_spaces() {
            let word = reader.lexeme("")?;
            check_length(&word)?;
            let mut positions = SmallVec::new();
            while reader.accept(if positions.is_empty() { ":" } else { "," }) {
                positions.push(read_position(&mut reader)?);
            }
            if !positions.is_empty() && reader.rest.starts_with(|next: char| !next.is_whitespace()) {
                return Err(reader.error());
            }
            lexemes.push(Lexeme { word, positions });
        }
        Ok(Self::merged(lexemes, POSITIONS_MAX))
    }

    /// `to_tsvector`.
    pub fn of_text<'a>(cache: &'t mut LexemeCache<'a>, text: &'a str) -> Self {
        let lexeme = |(word, at): (&'t str, u16)| Lexeme {
            word: word.into(),
            positions: smallvec![Position { at, weight: Weight::D }],
        };
        Self::merged(cache.lexemes_of(text).map(lexeme).collect(), POSITIONS_MAX - 1)
    }

    /// Visits each lexeme in the text of a vector, with what follows it there, such as `:2A,7`. An error ends the visit.
    pub fn visit_printed(text: &str, mut visit: impl FnMut(&str, &str)) {
        let mut reader = Reader::new("tsvector", text);
        while reader.skip_spaces()
            && let Ok(word) = reader.lexeme("")
        {
            visit(&word, reader.take(|next| !next.is_whitespace()));
        }
    }

    /// What precedes the positions of `word` in the text of a vector.
    pub fn printed_word(word: &str) -> String {
        fmt::from_fn(|out| write_lexeme(out, word)).to_string()
    }

    /// `array_to_tsvector`.
    pub fn of_lexemes(words: &[Option<&'t str>]) -> Result<Self> {
        let lexeme = |word: &Option<&'t str>| {
            let word = word.filter(|word| !word.is_empty());
            let word = word.ok_or_else(|| SqlError::invalid_parameter("a lexeme cannot be NULL or empty"))?;
            check_length(word).map(|()| Lexeme { word: word.into(), positions: SmallVec::new() })
        };
        Ok(Self::merged(words.iter().map(lexeme).collect::<Result<_>>()?, POSITIONS_MAX))
    }

    pub fn words(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.iter().map(|lexeme| &*lexeme.word)
    }

    /// `||`. The positions of `later` follow the last one of this vector.
    #[must_use]
    pub fn followed_by(mut self, mut later: Self) -> Self {
        let last = self.0.iter().filter_map(|lexeme| lexeme.positions.last()).map(|position| position.at).max();
        for position in later.0.iter_mut().flat_map(|lexeme| &mut lexeme.positions) {
            position.at = POSITION_MAX.min(position.at + last.unwrap_or(0));
        }
        self.0.append(&mut later.0);
        Self::merged(self.0, POSITIONS_MAX)
    }

    /// `setweight`, for the lexemes that are chosen.
    #[must_use]
    pub fn with_weight(mut self, weight: Weight, is_chosen: impl Fn(&str) -> bool) -> Self {
        let chosen = self.0.iter_mut().filter(|lexeme| is_chosen(&lexeme.word));
        chosen.flat_map(|lexeme| &mut lexeme.positions).for_each(|position| position.weight = weight);
        self
    }

    /// `strip`.
    #[must_use]
    pub fn without_positions(mut self) -> Self {
        self.0.iter_mut().for_each(|lexeme| lexeme.positions.clear());
        self
    }

    /// `ts_delete`.
    #[must_use]
    pub fn without(mut self, is_removed: impl Fn(&str) -> bool) -> Self {
        self.0.retain(|lexeme| !is_removed(&lexeme.word));
        self
    }

    /// `ts_filter`.
    #[must_use]
    pub fn with_only(mut self, weights: &[Weight]) -> Self {
        self.0.retain_mut(|lexeme| {
            lexeme.positions.retain(|position| weights.contains(&position.weight));
            !lexeme.positions.is_empty()
        });
        self
    }

    /// The lexemes that are the word of `term`, or begin with its prefix.
    pub(crate) fn find(&self, term: &Term) -> &[Lexeme<'t>] {
        let rest = &self.0[self.0.partition_point(|lexeme| *lexeme.word < *term.word)..];
        &rest[..rest.partition_point(|lexeme| term.accepts(&lexeme.word))]
    }

    /// Sorts the lexemes, and combines equal ones. Of equal positions, that with the highest weight remains.
    fn merged(mut lexemes: Vec<Lexeme<'t>>, positions_max: usize) -> Self {
        lexemes.sort_unstable_by(|one, other| one.word.cmp(&other.word));
        lexemes.dedup_by(|later, first| {
            let is_equal = later.word == first.word;
            if is_equal {
                first.positions.append(&mut later.positions);
            }
            is_equal
        });
        for Lexeme { positions, .. } in lexemes.iter_mut().filter(|lexeme| lexeme.positions.len() > 1) {
            positions.sort_by_key(|position| (position.at, std::cmp::Reverse(position.weight)));
            positions.dedup_by_key(|position| position.at);
            positions.truncate(positions_max);
        }
        Self(lexemes)
    }
}

fn read_position(reader: &mut Reader<'_>) -> Result<Position> {
    let digits = reader.take(|char| char.is_ascii_digit());
    let at = digits.bytes().fold(0, |at: u32, digit| (at * 10 + u32::from(digit - b'0')).min(POSITION_MAX.into()));
    let weight = match reader.take(|char| char == '*' || Weight::of_letter(char).is_some()) {
        "" => Some(Weight::D),
        "*" => Some(Weight::A),
        letter => letter.parse().ok().and_then(Weight::of_letter),
    };
    weight.filter(|_| at > 0).map(|weight| Position { at: at as u16, weight }).ok_or_else(|| reader.error())
}

impl fmt::Display for TextVector<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Lexeme { word, positions }) in self.0.iter().enumerate() {
            f.write_str(if index == 0 { "" } else { " " })?;
            write_lexeme(f, word)?;
            for (index, Position { at, weight }) in positions.iter().enumerate() {
                f.write_str(if index == 0 { ":" } else { "," })?;
                at.fmt(f)?;
                if *weight != Weight::D {
                    write!(f, "{}", weight.letter())?;
                }
            }
        }
        Ok(())
    }
}
