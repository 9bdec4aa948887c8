//! Which characters count as white space around a number or a time in text form. All parsers of values use this, so
//! that they accept exactly what PostgreSQL accepts.

/// Whether PostgreSQL ignores this character around a number, a time or an element of an array.
///
/// These are the spaces of ASCII. Other spaces of Unicode, which `str::trim` also removes, are part of the value.
#[inline]
pub fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}
