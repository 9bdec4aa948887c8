//! The formats in which `COPY` reads and writes rows, as its option `FORMAT` chooses them. The parser sets the format,
//! and the protocol or the writer of a file encodes the rows accordingly.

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
