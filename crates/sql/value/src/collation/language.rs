//! The collations that ICU4X computes: all those of ICU, and those of glibc that do not have the order of `en_US`.
//!
//! In Swedish, `ä` sorts after `z`, and in Czech, `ch` is one letter. The rules of each language come from Unicode's CLDR.
//! They are those of ICU. glibc has its own rules, which mostly agree with them, but it ignores punctuation and symbols
//! until the last level. ICU calls that *shifted*, so a locale of glibc is computed with this option.

use arrayvec::ArrayString;
use icu_collator::options::{AlternateHandling, CollatorOptions, MaxVariable, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale as LanguageTag;

/// Ends the name of a collation of ICU in PostgreSQL.
pub(super) const ICU_SUFFIX: &str = "-x-icu";
/// The limit of a name in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;
/// glibc sorts these by the codes of their national character sets, which CLDR does not describe.
const LIBC_LANGUAGES_BY_CODE: [&str; 2] = ["ja", "ko"];

/// A name for which [`Self::collator`] succeeds, such as `sv_SE` or `de-u-co-phonebk-x-icu`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Language(ArrayString<NAME_BYTES_MAX>);

impl Language {
    /// `None` if the name has neither form, or has an option that ICU4X does not offer.
    pub(super) fn named(name: &str) -> Option<Self> {
        collator_of(name)?;
        ArrayString::from(name).ok().map(Self)
    }

    pub(super) fn name(&self) -> &str {
        &self.0
    }

    pub(super) fn collator(&self) -> CollatorBorrowed<'static> {
        collator_of(&self.0).expect("the name was checked")
    }
}

fn collator_of(name: &str) -> Option<CollatorBorrowed<'static>> {
    let (tag, options) = match name.strip_suffix(ICU_SUFFIX) {
        Some(tag) => of_icu(tag)?,
        None => of_libc(name)?,
    };
    CollatorBorrowed::try_new(CollatorPreferences::from(&tag), options).ok()
}

/// Reads a language tag with the options of <https://unicode.org/reports/tr35/tr35-collation.html#Setting_Options>.
fn of_icu(text: &str) -> Option<(LanguageTag, CollatorOptions)> {
    let tag = LanguageTag::try_from_str(&text.replace('_', "-")).ok()?;
    if !tag.extensions.private.is_empty() {
        return None;
    }

    let mut options = CollatorOptions::default();
    for (key, value) in tag.extensions.unicode.keywords.iter() {
        match (key.as_str(), value.to_string().as_str()) {
            // ICU4X reads these from the tag: the type, whether upper case is first, and the order of numbers.
            ("co", "phonebk" | "pinyin" | "standard" | "stroke" | "trad") | ("kf" | "kn", _) => {}
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            _ => return None,
        }
    }
    Some((tag, options))
}

/// Reads a name of the form `sv_SE`.
fn of_libc(name: &str) -> Option<(LanguageTag, CollatorOptions)> {
    let (language, region) = name.split_once('_')?;
    if region.len() != 2 || LIBC_LANGUAGES_BY_CODE.contains(&language) {
        return None;
    }

    let mut options = CollatorOptions::default();
    options.alternate_handling = Some(AlternateHandling::Shifted);
    options.max_variable = Some(MaxVariable::Currency);
    options.strength = Some(Strength::Quaternary);
    Some((LanguageTag::try_from_str(&format!("{language}-{region}")).ok()?, options))
}
