//! The formats of COPY.

use daybook_value::CopyLines;
use parquet::basic::Compression;

/// How COPY represents rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Lines(CopyLines),
    /// A signature, and then each value with its length, in the binary format of its type.
    Binary,
    /// Only for output.
    Parquet(Compression),
}
