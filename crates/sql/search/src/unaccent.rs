//! `unaccent`, which removes the accents of letters, and writes ligatures and typographic signs in ASCII. Other scripts keep
//! their letters.

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed;

pub fn unaccent(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '\u{300}'..='\u{362}' => {}
            '—' | '―' | '\u{ad}' => plain.push('-'),
            '×' => plain.push('*'),
            'Þ' => plain += "TH",
            'ẞ' => plain += "SS",
            'Ŋ' => plain.push('N'),
            'ŋ' => plain.push('n'),
            '©' => plain += "(C)",
            '®' => plain += "(R)",
            'ǝ' | 'Ɂ' | 'ɂ' | 'Ʌ' => plain.push(char),
            'À'..='ÿ'
            | 'Ā'..='ž'
            | 'Ǆ'..='ɏ'
            | 'Ḁ'..='ỿ'
            | 'ﬀ'..='ﬆ'
            | '‐'..='„'
            | '…'
            | '«'
            | '»'
            | '¡'
            | '¿'
            | '！'..='～' => {
                plain += deunicode::deunicode_char(char).unwrap_or_default();
            }
            'Ơ'..='ư' | 'Ά'..='ώ' | 'ἀ'..='ῼ' | 'Ё' | 'ё' if char.is_alphabetic() => {
                plain.extend(DecomposingNormalizerBorrowed::new_nfd().normalize_iter([char].into_iter()).next());
            }
            _ => plain.push(char),
        }
    }
    plain
}

pub(crate) fn is_combining(char: char) -> bool {
    CanonicalCombiningClassMapBorrowed::new().get_u8(char) != 0
}
