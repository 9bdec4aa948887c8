//! A *configuration* turns tokens into lexemes. That of a language drops its stop words and stems its other words. `simple`
//! only changes the case.
//!
//! PostgreSQL 18 has newer stemmers, which reduce some words differently: `added` was `ad`, and has become `add`. The name
//! `english` has the older stems, and `english_18` the newer ones.
//!
//! Views store lexemes, so an update of the stemmers or of the lists must not change them.

use std::sync::OnceLock;

use daybook_text::{SqlError, sqlstate};
use hashbrown::{HashMap, HashSet};
use rust_stemmers::{Algorithm, Stemmer};

use crate::tokens::{Token, tokens};
use crate::vector::{LEXEME_BYTES_MAX, POSITION_MAX};
use crate::{Result, lowercase};

/// Follows the name of a configuration that has the stems of PostgreSQL 18.
pub const NEWER_STEMS: &str = "_18";
/// A longer word is not one of a language.
const STEMMED_BYTES_MAX: usize = 1000;

/// The stop words are those of NLTK, without the `extra` ones, and with the `missing` ones. PostgreSQL has these.
static LANGUAGES: [Language; 14] = [
    Language::new("english", Algorithm::English, "en").differing(
        "ain aren couldn d didn doesn hadn hasn haven isn ll m ma mightn mustn needn o re shan shouldn ve wasn weren won wouldn y",
        "",
    ),
    Language::new("danish", Algorithm::Danish, "da"),
    Language::new("dutch", Algorithm::Dutch, "nl"),
    Language::new("finnish", Algorithm::Finnish, "fi"),
    Language::new("french", Algorithm::French, "fr").differing("ils les", ""),
    Language::new("german", Algorithm::German, "de").differing("dass unsere unserem unseren unseres", "unse unsem unsen unses"),
    Language::new("hungarian", Algorithm::Hungarian, "hu").differing("elsõ elõ elõször elõtt õ õk õket", "első elő először előtt ő ők őket"),
    Language::new("italian", Algorithm::Italian, "it"),
    Language::new("norwegian", Algorithm::Norwegian, "no"),
    Language::new("portuguese", Algorithm::Portuguese, "pt").differing("estar haver ser é", ""),
    Language::new("russian", Algorithm::Russian, "ru"),
    Language::new("spanish", Algorithm::Spanish, "es").differing("vosotras vosotros", "vosostras vosostros"),
    Language::new("swedish", Algorithm::Swedish, "sv"),
    Language::new("turkish", Algorithm::Turkish, "tr"),
];

#[derive(Clone, Copy)]
pub struct Configuration {
    /// `None` is `simple`.
    language: Option<&'static Language>,
    has_newer_stems: bool,
}

/// The lexemes of the tokens that a configuration has seen, so that it stems each word of many texts only once.
pub struct LexemeCache<'t> {
    configuration: Configuration,
    /// By the text of a token, and whether its kind is stemmed. The value is an index in `lexemes`.
    known: HashMap<(&'t str, bool), Option<usize>>,
    lexemes: Vec<String>,
}

struct Language {
    name: &'static str,
    algorithm: Algorithm,
    code: &'static str,
    extra: &'static str,
    missing: &'static str,
    stop_words: OnceLock<HashSet<&'static str>>,
}

/// A token, with its lexeme unless it is a stop word or is not indexed.
pub(crate) struct Word<'t> {
    pub token: Token<'t>,
    pub lexeme: Option<String>,
    /// Stop words count too. The first word has the position 1.
    pub position: u16,
}

impl Default for Configuration {
    fn default() -> Self {
        Self { language: Some(&LANGUAGES[0]), has_newer_stems: false }
    }
}

impl Configuration {
    pub fn named(written: &str) -> Result<Self> {
        let own = written.strip_prefix("pg_catalog.").unwrap_or(written).trim_matches('"');
        let is_named = |name: &str| own.strip_suffix(NEWER_STEMS).unwrap_or(own).eq_ignore_ascii_case(name);
        let language = LANGUAGES.iter().find(|language| is_named(language.name));
        if language.is_some() || is_named("simple") {
            let older = Self { language, has_newer_stems: false };
            return if own.ends_with(NEWER_STEMS) { older.with_newer_stems() } else { Ok(older) };
        }

        let message = format!("text search configuration \"{written:.80}\" does not exist");
        let names = Vec::from_iter(LANGUAGES.iter().map(|language| language.name)).join(", ");
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message).with_hint(format!("use simple, or one of {names}")))
    }

    pub fn name(self) -> String {
        let suffix = if self.has_newer_stems { NEWER_STEMS } else { "" };
        [self.language.map_or("simple", |language| language.name), suffix].concat()
    }

    pub fn with_newer_stems(self) -> Result<Self> {
        if self.language.is_some_and(|language| language.algorithm == Algorithm::German) {
            return Err(SqlError::unsupported("the German stems of PostgreSQL 18 are not supported")
                .with_hint("search to_tsvector('german', text) instead of the captured tsvector, and index that"));
        }
        Ok(Self { has_newer_stems: true, ..self })
    }

    pub(crate) fn words(self, text: &str) -> impl Iterator<Item = Word<'_>> {
        numbered_tokens(text).map(move |(token, position)| Word { token, lexeme: self.lexeme(token), position })
    }

    fn lexeme(self, token: Token<'_>) -> Option<String> {
        let lower = token.kind.is_indexed().then(|| lowercase(token.text))?;
        let language = match self.language.filter(|_| token.kind.is_stemmed() && lower.len() <= STEMMED_BYTES_MAX) {
            None => return Some(lower),
            // Words in Latin letters are taken for English.
            Some(language) if language.algorithm == Algorithm::Russian && lower.is_ascii() => &LANGUAGES[0],
            Some(language) => language,
        };
        let stem = (!language.is_stop_word(&lower)).then(|| language.stem(&lower, self.has_newer_stems))?;
        Some(if stem.is_empty() { lower } else { stem })
    }
}

impl<'t> LexemeCache<'t> {
    pub fn new(configuration: Configuration) -> Self {
        Self { configuration, known: HashMap::new(), lexemes: Vec::new() }
    }

    /// The lexemes of `text` in its order, each with its position.
    pub(crate) fn lexemes_of(&mut self, text: &'t str) -> impl Iterator<Item = (&str, u16)> {
        let indexed = numbered_tokens(text).filter(|(token, _)| token.kind.is_indexed());
        let numbered = indexed.filter_map(|(token, position)| {
            let number = self.known.entry((token.text, token.kind.is_stemmed())).or_insert_with(|| {
                self.lexemes.push(self.configuration.lexeme(token)?);
                Some(self.lexemes.len() - 1)
            });
            Some(((*number)?, position))
        });
        Vec::from_iter(numbered).into_iter().map(|(number, position)| (self.lexemes[number].as_str(), position))
    }
}

fn numbered_tokens(text: &str) -> impl Iterator<Item = (Token<'_>, u16)> {
    let mut position = 0;
    tokens(text).into_iter().filter(|token| token.text.len() <= LEXEME_BYTES_MAX).map(move |token| {
        position = POSITION_MAX.min(position + u16::from(token.kind.is_indexed()));
        (token, position)
    })
}

impl Language {
    const fn new(name: &'static str, algorithm: Algorithm, code: &'static str) -> Self {
        Self { name, algorithm, code, extra: "", missing: "", stop_words: OnceLock::new() }
    }

    const fn differing(mut self, extra: &'static str, missing: &'static str) -> Self {
        self.extra = extra;
        self.missing = missing;
        self
    }

    /// PostgreSQL's stemmers lie between the releases of Snowball that the two libraries have. This takes the one that agrees.
    fn stem(&self, word: &str, is_newer: bool) -> String {
        let earlier = Stemmer::create(self.algorithm).stem(word);
        let has_changed = match self.algorithm {
            Algorithm::Finnish | Algorithm::Russian | Algorithm::Turkish => true,
            Algorithm::French => word.contains(['ë', 'ï']) && !earlier.ends_with("ais"),
            Algorithm::English => is_newer && earlier.len() == 2 && !earlier.ends_with('y'),
            Algorithm::Italian => is_newer,
            Algorithm::Swedish => is_newer && earlier.ends_with("öst"),
            _ => false,
        };
        if !has_changed {
            return earlier.into_owned();
        }

        let algorithm = waken_snowball::Algorithm::from_str(self.name).expect("both libraries have these languages");
        waken_snowball::stem(algorithm, word).into_owned()
    }

    fn is_stop_word(&self, word: &str) -> bool {
        let all = self.stop_words.get_or_init(|| {
            let listed = stop_words::get(self.code).iter().copied();
            listed
                .filter(|word| !self.extra.split(' ').any(|extra| extra == *word))
                .chain(self.missing.split(' '))
                .collect()
        });
        all.contains(word)
    }
}
