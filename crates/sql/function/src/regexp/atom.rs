//! The smallest parts of a regular expression: one character of a set, such as `a` or `[0-9]`, or a condition on a
//! position, such as `^`.
//!
//! Our matcher (`matcher.rs`) implements PostgreSQL's rules for alternatives and repetitions itself, but leaves each of
//! these atoms to the `regex` crate. It can cross an atom forwards or backwards.

use std::sync::OnceLock;

use regex::Regex;

pub(super) struct Atom {
    /// In the syntax of the `regex` crate.
    pub source: String,
    pub kind: AtomKind,
    /// It is compiled when it is first needed.
    compiled: OnceLock<Option<Compiled>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AtomKind {
    Character,
    StartOfText,
    EndOfText,
    /// Any other condition, such as the start of a word.
    Condition,
}

struct Compiled {
    regex: Regex,
    /// Whether the atom matches each ASCII character.
    ascii: [bool; 128],
}

/// The direction in which a part is matched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Toward {
    End,
    Start,
}

impl Atom {
    pub fn new(source: String, kind: AtomKind) -> Self {
        Self { source, kind, compiled: OnceLock::new() }
    }

    /// The position on the other side of the atom, if it matches at the byte `at`.
    #[inline]
    pub fn across(&self, text: &str, at: usize, toward: Toward) -> Option<usize> {
        match (self.kind, toward) {
            (AtomKind::Character, Toward::End) => {
                let character = text[at..].chars().next()?;
                self.has(character).then(|| at + character.len_utf8())
            }
            (AtomKind::Character, Toward::Start) => {
                let character = text[..at].chars().next_back()?;
                self.has(character).then(|| at - character.len_utf8())
            }
            (AtomKind::StartOfText, _) => (at == 0).then_some(at),
            (AtomKind::EndOfText, _) => (at == text.len()).then_some(at),
            (AtomKind::Condition, _) => {
                // Without this limit, the search would continue to the end of the text.
                let nearby = &text[..text.ceil_char_boundary(at + 1)];
                self.compiled()?.regex.find_at(nearby, at).map(|found| found.start()).filter(|start| *start == at)
            }
        }
    }

    #[inline]
    fn has(&self, character: char) -> bool {
        self.compiled().is_some_and(|compiled| match compiled.ascii.get(character as usize) {
            Some(is_member) => *is_member,
            None => is_member(&compiled.regex, character),
        })
    }

    #[inline]
    fn compiled(&self) -> Option<&Compiled> {
        let compile = || {
            let regex = Regex::new(&self.source).ok()?;
            let ascii = std::array::from_fn(|code| is_member(&regex, char::from(code as u8)));
            Some(Compiled { regex, ascii })
        };
        self.compiled.get_or_init(compile).as_ref()
    }
}

fn is_member(set: &Regex, character: char) -> bool {
    set.is_match(character.encode_utf8(&mut [0; 4]))
}
