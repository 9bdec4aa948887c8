//! One definition, and its bytes in a checkpoint.

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader};
use daybook_command::DefinitionKind;
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;

/// A table or view as it was defined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub kind: DefinitionKind,
    pub name: String,
    /// The statement that made it.
    pub text: String,
    /// Names of the definitions it depends on.
    pub uses: Vec<String>,
    /// The entry that created the definition. Distinguishes it from a later one with the same name.
    pub created: Lsn,
    pub created_at: TimestampMs,
    /// The entry that last changed its text; `created` if none did.
    pub altered: Lsn,
}

impl Definition {
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.u8(self.kind.tag());
            out.u64(self.created.0);
            out.i64(self.created_at.0);
            out.u64(self.altered.0);
            out.text(&self.text);
            out.count(self.uses.len());
            self.uses.iter().for_each(|name| out.text(name));
        })
    }

    pub fn decode(name: String, bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, |from| {
            Ok(Self {
                name,
                kind: DefinitionKind::from_tag(from.u8()?).ok_or(DecodeError::Malformed)?,
                created: Lsn(from.u64()?),
                created_at: TimestampMs(from.i64()?),
                altered: Lsn(from.u64()?),
                text: from.text()?,
                uses: from.list(Reader::text)?,
            })
        })
    }
}
