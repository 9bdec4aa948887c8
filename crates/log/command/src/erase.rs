//! The command that erases records or their fields, usually those of one person.
//!
//! It only stores the *erasure*: the rules that select the records, with hashes in place of their keys. Reads obey
//! these rules from this entry on, and each member then removes the bytes from its files in the background.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_record::erasure_rule::Erasure;
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};

use crate::declare::EstimatedSize;

/// Stores an erasure, unless one with its id exists. Each member then removes the bytes at its own pace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase(pub Erasure);

impl EstimatedSize for Erase {
    fn bytes(&self) -> usize {
        self.0.encode().len()
    }
}

/// The stored value of the erasure, with its format version.
impl Codec for Erase {
    fn write(&self, out: &mut Writer) {
        out.raw(&self.0.encode());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Erasure::decode(from.rest()).map(Self)
    }
}
