//! The rules of erasures, and their effect on records. An *erasure* is a request to remove stored records or some of
//! their fields, usually those of one person.
//!
//! Reads and rewrites use the same function, [`Erasures::effect`]. It depends only on the record and the rules, and
//! applying it to its own result changes nothing. A reader therefore gets the same records before and after a member
//! has rewritten its files.
//!
//! Files:
//! - `erasures.rs`: what the erasures of a log remove from a record.
//! - `erasure.rs`, `selector.rs`: one erasure, and the hashes by which it selects records.
//! - `fields.rs`: erasing fields of a JSON value.
//! - `dead_letters.rs`: the origins of a dead letter.

mod dead_letters;
mod erasure;
mod erasures;
mod fields;
mod selector;

pub use crate::RecordChange;
pub use dead_letters::{earlier_origin_header, is_letter_of};
pub use erasure::{Erasure, ErasureRule};
pub use erasures::Erasures;
pub use fields::{FIELD_STEPS_MAX, NotJson, with_null_fields};
pub use selector::{Selector, SelectorKind};

#[cfg(test)]
mod tests;
