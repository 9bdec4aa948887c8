//! Lets a `&'static str`, such as the code or the hint of an error, be sent between the *node*, which is the main
//! server process, and its child process that runs SQL.
//!
//! The receiver must produce a static string from the bytes of a message. It allocates each distinct text once, and
//! never frees it. Both sides run the same program, so there are only as many texts as it has constants.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Deserializer};

/// A field of this type needs `#[serde(deserialize_with = "crate::intern")]`. The alias keeps serde from borrowing it.
pub type ConstantText = &'static str;

/// Far above the number of such constants in the program.
const TEXTS_MAX: usize = 4096;

/// Reads a [`ConstantText`]. Each distinct text is allocated once and never freed.
pub fn intern<'de, D: Deserializer<'de>>(from: D) -> Result<ConstantText, D::Error> {
    static TEXTS: Mutex<BTreeSet<ConstantText>> = Mutex::new(BTreeSet::new());
    let text = String::deserialize(from)?;

    let mut texts = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = texts.get(text.as_str()) {
        return Ok(known);
    }
    if texts.len() >= TEXTS_MAX {
        return Err(serde::de::Error::custom("too many distinct constants"));
    }

    let text: ConstantText = text.leak();
    texts.insert(text);
    Ok(text)
}
