//! The settings of the column cache, which keeps copies of rows in Parquet files (*chunks*) to make scans faster. The
//! SQL process fills them from the configuration of the node when it starts.

/// The settings with which a [`crate::column_cache::ColumnCache`] is opened.
#[derive(Clone, Debug)]
pub struct CacheOptions {
    /// The budget on disk. 0 turns the cache off.
    pub disk_bytes_max: u64,
    /// The budget for the hot columns of chunks.
    pub memory_bytes_max: usize,
    /// The cache leaves a tenth of the disk free, and at least 256 MiB, but not more than this.
    pub reserved_bytes_max: u64,
    /// The rows of a full chunk.
    pub chunk_rows: usize,
    /// For tests: [`crate::column_cache::ChunkSet::request`] does the work before it returns, scans verify some of the chunks that they
    /// skip, and chunks are not compressed, so that a search for bytes finds their values.
    pub is_immediate: bool,
    /// Identifies the circumstances in which chunks are valid. Chunks that were written with another origin are deleted
    /// at the start. So it must change if the log can have lost entries, or if records can be decoded differently.
    pub origin: String,
}

impl Default for CacheOptions {
    fn default() -> Self {
        Self {
            disk_bytes_max: 10 << 30,
            memory_bytes_max: 1 << 30,
            reserved_bytes_max: 2 << 30,
            chunk_rows: 128 * 1024,
            is_immediate: false,
            origin: String::new(),
        }
    }
}

impl CacheOptions {
    /// Options for tests: chunks have `chunk_rows` rows and are written at once, also if the disk is nearly full.
    pub fn immediate(chunk_rows: usize) -> Self {
        Self { chunk_rows, is_immediate: true, reserved_bytes_max: 0, ..Self::default() }
    }
}
