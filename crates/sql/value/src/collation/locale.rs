//! The deterministic collations of PostgreSQL (decision 296).
//!
//! By bytes, `Young` sorts before `adams`, and `Évrard` after both. A language compares on several levels instead: first the
//! letters of both texts, then their accents, then their case. glibc also ignores punctuation until a fourth level. If all
//! levels are equal, the bytes decide. So two texts are equal only if their bytes are, and only their order needs a key.
//!
//! The files in `collations/` have the weights that glibc and ICU report. `collations/measure_locales.py` writes them.

use std::sync::LazyLock;

use arrow::datatypes::Field;

use super::Weights;

/// The field metadata key that holds the name of a [`Locale`].
pub const LOCALE_KEY: &str = "collation";
/// Follows the weights of a level in a key. It is less than every weight.
const END_OF_LEVEL: char = '\u{1}';
/// Precedes the text at the end of a key. No weight has this value.
const END_OF_WEIGHTS: char = '\0';

/// The languages for which glibc has the order of `en_US`.
const LIBC_LANGUAGES: [&str; 27] = [
    "af", "ar", "bn", "de", "el", "en", "eu", "fr", "ga", "gd", "he", "hi", "hy", "id", "it", "ka", "lb", "mk", "mn",
    "ms", "ne", "nl", "pt", "ru", "sw", "ta", "ur",
];
/// The languages for which ICU has the order of its root locale, `und`.
const ICU_LANGUAGES: [&str; 11] = ["de", "en", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "und"];
const BYTE_ORDERS: [&str; 5] = ["C", "POSIX", "pg_c_utf8", "pg_unicode_fast", "ucs_basic"];
const ICU_SUFFIX: &str = "-x-icu";

static LIBC: LazyLock<[Weights; 4]> = LazyLock::new(|| {
    [
        Weights::read(include_bytes!("../../collations/libc_1.gz")),
        Weights::read(include_bytes!("../../collations/libc_2.gz")),
        Weights::read(include_bytes!("../../collations/libc_3.gz")),
        Weights::read(include_bytes!("../../collations/libc_4.gz")),
    ]
});
static ICU: LazyLock<[Weights; 3]> = LazyLock::new(|| {
    [
        Weights::read(include_bytes!("../../collations/icu_1.gz")),
        Weights::read(include_bytes!("../../collations/icu_2.gz")),
        Weights::read(include_bytes!("../../collations/icu_3.gz")),
    ]
});

/// The order of a collation of PostgreSQL.
///
/// If columns with different orders meet in an expression, the greater one applies. PostgreSQL prefers the collation that a
/// column declares to the default of the database, and the variants are in the order of how often they are that default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Locale {
    /// `en_US` of glibc.
    Libc,
    /// The root locale of ICU.
    Icu,
    Bytes,
}

impl Locale {
    /// Must change whenever the key of any text does. Plans contain it, so indexes and views then sort their rows again.
    pub const VERSION: i32 = 1;

    /// The order of the collation with this name in PostgreSQL, such as `de_DE.utf8`. `None` if it is none of ours.
    pub fn named(name: &str) -> Option<Self> {
        let nearest = Self::nearest(name);
        let plain = without_encoding(name.strip_suffix(ICU_SUFFIX).unwrap_or(name));
        let (language, region) = plain.split_once(['_', '-']).unwrap_or((plain, ""));
        // A longer rest has options, such as `u-kn` for the order of numbers.
        let is_region = matches!(region.len(), 0 | 2);

        let is_exact = match nearest {
            Self::Libc => LIBC_LANGUAGES.contains(&language) && region.len() == 2 && region != "CA",
            Self::Icu => {
                name == "unicode"
                    || ICU_LANGUAGES.contains(&language) && is_region && (language, region) != ("fr", "CA")
            }
            Self::Bytes => true,
        };
        is_exact.then_some(nearest)
    }

    /// Like [`Self::named`], but another language gets the order of English from the same library.
    pub fn nearest(name: &str) -> Self {
        if BYTE_ORDERS.contains(&without_encoding(name)) {
            Self::Bytes
        } else if name == "unicode" || name.ends_with(ICU_SUFFIX) {
            Self::Icu
        } else {
            Self::Libc
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Libc => "en_US",
            Self::Icu => "en-x-icu",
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
            Some(locale) => metadata.insert(LOCALE_KEY, locale.name()),
            None => metadata.remove(LOCALE_KEY),
        };
        field.with_metadata(metadata)
    }

    /// A text whose bytes compare as `text` does in this order. It ends with `text`.
    pub fn key(self, text: &str) -> String {
        let levels: &[Weights] = match self {
            Self::Libc => &*LIBC,
            Self::Icu => &*ICU,
            Self::Bytes => &[],
        };
        // PostgreSQL's texts have no zero byte. For `min` and `max` of `citext`, one separates the lower case from the value.
        let weighed = text.split_once('\0').map_or(text, |(first, _)| first);

        let mut key = String::with_capacity(text.len() * 8);
        for level in levels {
            level.of_text(weighed, |weight| key.push(weight));
            key.push(END_OF_LEVEL);
        }
        key.push(END_OF_WEIGHTS);
        key.push_str(text);
        key
    }

    /// The reverse of [`Self::key`].
    pub fn text_of_key(key: &str) -> &str {
        key.split_once(END_OF_WEIGHTS).expect("a key ends with its text").1
    }
}

fn without_encoding(name: &str) -> &str {
    name.split_once('.').map_or(name, |(first, _)| first)
}
