//! Why a file of the column cache cannot be written or read. The cache has only copies of rows, so a query does not
//! fail for these reasons: it reads the log or the stored table instead.

use datafusion::arrow::error::ArrowError;
use datafusion::common::DataFusionError;
use parquet::errors::ParquetError;

/// Why a *chunk*, which is one file of the cache, cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error("the column cache or its disk is full")]
    Full,
    #[error("the chunks were deleted")]
    Deleted,
    #[error("the file of a chunk is damaged")]
    Damaged,
    /// The original rows, of which the chunk is a copy, could not be read. See [`Self::of_source`].
    #[error("{0}")]
    Source(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Arrow(#[from] ArrowError),
    #[error(transparent)]
    Parquet(#[from] ParquetError),
}

impl CacheError {
    pub fn of_source(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Source(error.into())
    }
}

impl From<DataFusionError> for CacheError {
    fn from(error: DataFusionError) -> Self {
        Self::of_source(error)
    }
}
