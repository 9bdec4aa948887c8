//! The formats of COPY.

use datafusion::parquet::basic::Compression;
use daybook_value::CopyLines;

/// How COPY represents rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Lines(CopyLines),
    /// A signature, and then each value with its length, in the binary format of its type.
    Binary,
    /// Only for output.
    Parquet(Compression),
}
