//! One definition, and its bytes in a checkpoint.

use bytes::Bytes;
use daybook_codec::{Codec, DecodeError, Reader};
use daybook_command::DefinitionKind;
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;

/// A table or view as it was defined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct Definition {
    pub kind: DefinitionKind,
    #[codec(skip)]
    pub name: String,
    /// The entry that created the definition. Distinguishes it from a later one with the same name.
    pub created: Lsn,
    pub created_at: TimestampMs,
    /// The entry that last changed its text; `created` if none did.
    pub altered: Lsn,
    /// The statement that made it.
    pub text: String,
    /// Names of the definitions it depends on.
    pub uses: Vec<String>,
}

impl Definition {
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| out.put(self))
    }

    pub fn decode(name: String, bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, Reader::get).map(|stored| Self { name, ..stored })
    }
}
