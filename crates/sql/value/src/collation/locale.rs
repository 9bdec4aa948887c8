//! The deterministic collations of PostgreSQL, so that `ORDER BY` sorts text as the database of the user does.
//! [`Locale::keys`] converts a text to a *key*, whose bytes have that order.
//!
//! By bytes, `Young` sorts before `adams`, and `Évrard` after both. A language compares on several levels instead: first the
//! letters of both texts, then their accents, then their case. glibc also ignores punctuation until a fourth level. If all
//! levels are equal, the bytes decide. So two texts are equal only if their bytes are, and only their order needs a key.
//!
//! Most databases have glibc's `en_US`. For it, the files in `collations/` have the weights that glibc reports, and
//! `collations/measure_english.py` writes them. [`Language`] computes all other orders.

use std::sync::LazyLock;

use arrow::datatypes::Field;

use super::Weights;
use super::language::{ICU_SUFFIX, Language};

/// The field metadata key that holds the name of a [`Locale`].
pub const LOCALE_KEY: &str = "collation";
/// Follows the weights of a level in a key. It is less than every weight.
const END_OF_LEVEL: char = '\u{1}';
/// Precedes the text at the end of a key. No weight has this value.
const END_OF_WEIGHTS: char = '\0';

/// The languages for which glibc has the order of `en_US`.
const LANGUAGES_LIKE_ENGLISH: [&str; 27] = [
    "af", "ar", "bn", "de", "el", "en", "eu", "fr", "ga", "gd", "he", "hi", "hy", "id", "it", "ka", "lb", "mk", "mn",
    "ms", "ne", "nl", "pt", "ru", "sw", "ta", "ur",
];
const BYTE_ORDERS: [&str; 5] = ["C", "POSIX", "pg_c_utf8", "pg_unicode_fast", "ucs_basic"];

static ENGLISH: LazyLock<[Weights; 4]> = LazyLock::new(|| {
    [
        Weights::read(include_bytes!("../../collations/libc_1.gz")),
        Weights::read(include_bytes!("../../collations/libc_2.gz")),
        Weights::read(include_bytes!("../../collations/libc_3.gz")),
        Weights::read(include_bytes!("../../collations/libc_4.gz")),
    ]
});

/// The order of a collation of PostgreSQL.
///
/// If columns with different orders meet in an expression, the greater one applies. PostgreSQL prefers the collation that a
/// column declares to the default of the database, and the variants are in the order of how often they are that default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Locale {
    /// `en_US` of glibc.
    English,
    Language(Language),
    Bytes,
}

impl Locale {
    /// Must change whenever the key of any text does. Plans contain it, so indexes and views then sort their rows again.
    pub const VERSION: i32 = 1;
    /// For the error about a name that [`Self::named`] does not know.
    pub const HINT: &str = "use \"C\", a locale of glibc such as \"sv_SE\", or one of ICU such as \"sv-x-icu\"";

    /// The order of the collation with this name in PostgreSQL, such as `de_DE.utf8`. `None` if it is none of ours.
    pub fn named(name: &str) -> Option<Self> {
        let name = if name == "unicode" { "und-x-icu" } else { without_encoding(name) };
        let is_like_english = name.split_once('_').is_some_and(|(language, region)| {
            LANGUAGES_LIKE_ENGLISH.contains(&language) && region.len() == 2 && region != "CA"
        });

        if BYTE_ORDERS.contains(&name) {
            Some(Self::Bytes)
        } else if is_like_english {
            Some(Self::English)
        } else {
            Language::named(name).map(Self::Language)
        }
    }

    /// Like [`Self::named`], but a name with unknown options gets the order of its language, or else that of English.
    pub fn nearest(name: &str) -> Self {
        let without_options = match name.strip_suffix(ICU_SUFFIX) {
            Some(tag) => format!("{}{ICU_SUFFIX}", tag.split(['-', '_', '@']).next().unwrap_or(tag)),
            None => name.split('@').next().unwrap_or(name).to_owned(),
        };
        Self::named(name).or_else(|| Self::named(&without_options)).unwrap_or(Self::English)
    }

    /// The default collation of a query that reads tables with these defaults. If they differ, it sorts by bytes.
    pub fn common_default(defaults: impl IntoIterator<Item = Self>) -> Option<Self> {
        defaults.into_iter().reduce(|one, other| if one == other { one } else { Self::Bytes })
    }

    pub fn name(&self) -> &str {
        match self {
            Self::English => "en_US",
            Self::Language(language) => language.name(),
            Self::Bytes => "C",
        }
    }

    pub fn of_field(field: &Field) -> Option<Self> {
        Self::named(field.metadata().get(LOCALE_KEY)?)
    }

    /// What follows the type in the definition of a column like `field`, with a space before it. Empty without a locale.
    pub fn clause_of(field: &Field) -> String {
        Self::of_field(field).map(|locale| format!(" COLLATE \"{}\"", locale.name())).unwrap_or_default()
    }

    /// Gives `field` this locale, or removes the one that it has.
    pub fn annotate(locale: Option<Self>, field: Field) -> Field {
        if Self::of_field(&field) == locale {
            return field;
        }

        let mut metadata = field.metadata().clone();
        match locale {
            Some(locale) => metadata.insert(LOCALE_KEY, locale.name().to_owned()),
            None => metadata.remove(LOCALE_KEY),
        };
        field.with_metadata(metadata)
    }

    /// Returns a function from a text to its key: a text whose bytes compare as the given one does in this order. A key
    /// ends with its text.
    pub fn keys(self) -> impl Fn(&str) -> String {
        let collator = if let Self::Language(language) = self { Some(language.collator()) } else { None };
        let levels: &[Weights] = if self == Self::English { &*ENGLISH } else { &[] };

        move |text| {
            // For `min` and `max` of `citext`, the input is the text in lower case, a zero byte, and the original text.
            // Only the first part is weighed. No other text has a zero byte.
            let weighed = text.split_once('\0').map_or(text, |(first, _)| first);

            let mut key = String::with_capacity(text.len() * 8);
            for level in levels {
                level.of_text(weighed, |weight| key.push(weight));
                key.push(END_OF_LEVEL);
            }
            if let Some(collator) = &collator {
                let mut bytes = Vec::with_capacity(text.len() * 2);
                let Ok(()) = collator.write_sort_key_to(weighed, &mut bytes);
                assert!(!bytes.contains(&0), "a sort key of ICU has no zero byte");
                // Characters have the order of their numbers, also as UTF-8.
                key.extend(bytes.into_iter().map(char::from));
            }

            key.push(END_OF_WEIGHTS);
            key.push_str(text);
            key
        }
    }

    /// The reverse of [`Self::keys`].
    pub fn text_of_key(key: &str) -> &str {
        key.split_once(END_OF_WEIGHTS).expect("a key ends with its text").1
    }
}

/// Removes the encoding from a name of glibc, as in `sv_SE.utf8`. A name with a modifier, such as `sr_RS.utf8@latin`, stays.
fn without_encoding(name: &str) -> &str {
    name.split_once('.').filter(|(_, rest)| !rest.contains('@')).map_or(name, |(first, _)| first)
}
