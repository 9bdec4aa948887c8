//! A *configuration* turns tokens into lexemes. That of a language drops its stop words and stems its other words. `simple`
//! only changes the case.
//!
//! Views store lexemes, so an update of the stemmers or of the lists must not change them.

use std::collections::HashSet;
use std::sync::OnceLock;

use daybook_text::{SqlError, sqlstate};
use rust_stemmers::{Algorithm, Stemmer};

use crate::tokens::{Kind, Token, tokens};
use crate::vector::{LEXEME_BYTES_MAX, POSITION_MAX};
use crate::{Result, lowercase};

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

/// `None` is `simple`.
#[derive(Clone, Copy)]
pub struct Configuration(Option<&'static Language>);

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
        Self(Some(&LANGUAGES[0]))
    }
}

impl Configuration {
    pub fn named(written: &str) -> Result<Self> {
        let is_named = |name: &str| {
            written.strip_prefix("pg_catalog.").unwrap_or(written).trim_matches('"').eq_ignore_ascii_case(name)
        };
        let language = LANGUAGES.iter().find(|language| is_named(language.name));
        if language.is_some() || is_named("simple") {
            return Ok(Self(language));
        }

        let message = format!("text search configuration \"{written:.80}\" does not exist");
        let names = Vec::from_iter(LANGUAGES.iter().map(|language| language.name)).join(", ");
        Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message).with_hint(format!("use simple, or one of {names}")))
    }

    pub fn name(self) -> &'static str {
        self.0.map_or("simple", |language| language.name)
    }

    pub(crate) fn words(self, text: &str) -> impl Iterator<Item = Word<'_>> {
        let mut position = 0;
        tokens(text).into_iter().filter(|token| token.text.len() <= LEXEME_BYTES_MAX).map(move |token| {
            let is_indexed = !matches!(token.kind, Kind::Blank | Kind::Ignored | Kind::Tag);
            position = POSITION_MAX.min(position + u16::from(is_indexed));
            Word { token, lexeme: is_indexed.then(|| self.lexeme(token)).flatten(), position }
        })
    }

    fn lexeme(self, token: Token<'_>) -> Option<String> {
        let lower = lowercase(token.text);
        let is_stemmed = matches!(token.kind, Kind::Word | Kind::HyphenatedWord) && lower.len() <= STEMMED_BYTES_MAX;
        let language = match self.0.filter(|_| is_stemmed) {
            None => return Some(lower),
            // Words in Latin letters are taken for English.
            Some(language) if language.algorithm == Algorithm::Russian && lower.is_ascii() => &LANGUAGES[0],
            Some(language) => language,
        };
        (!language.is_stop_word(&lower)).then(|| Stemmer::create(language.algorithm).stem(&lower).into_owned())
    }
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
