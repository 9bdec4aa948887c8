//! The text that Debezium writes instead of a large value that an update did not change, by default
//! `__debezium_unavailable_value`.
//!
//! A table must then take the value from an earlier record, and compaction must keep that record. Both recognize the
//! placeholder by this type, so they cannot disagree.

use std::fmt::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// A value of Debezium's option `unavailable.value.placeholder`, in each form that records have.
#[derive(Clone, Debug)]
pub struct Placeholder {
    /// In Avro and Protobuf.
    pub bytes: Vec<u8>,
    /// In a text field.
    pub text: String,
    /// In a binary field of JSON.
    pub base64: String,
    /// In a binary field of Avro or Protobuf, as their decoders show it.
    pub hexadecimal: String,
}

impl Placeholder {
    /// Debezium's default, and the `configured` one. Older records of a topic can still have the default.
    pub fn all(configured: Option<&str>) -> Vec<Self> {
        let options = ["__debezium_unavailable_value"].into_iter().chain(configured);
        options.map(Self::new).filter(|placeholder| !placeholder.bytes.is_empty()).collect()
    }

    /// An `option` that begins with `hex:` gives the bytes in hexadecimal digits.
    fn new(option: &str) -> Self {
        let decoded = option.strip_prefix("hex:").and_then(|digits| crate::value::bytes(&format!("\\x{digits}")));
        let bytes = decoded.unwrap_or_else(|| option.into());

        let mut hexadecimal = String::from("\\x");
        bytes.iter().for_each(|byte| _ = write!(hexadecimal, "{byte:02x}"));
        Self {
            text: String::from_utf8_lossy(&bytes).into_owned(),
            base64: BASE64_STANDARD.encode(&bytes),
            hexadecimal,
            bytes,
        }
    }
}
