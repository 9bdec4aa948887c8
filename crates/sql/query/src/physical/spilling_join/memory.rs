//! Reads as many rows of a join's input as fit in memory. If the input ends before that, the join runs in memory.
//! Otherwise it continues on disk, and processes one such *piece* at a time.
//!
//! Twice the size of the rows is reserved while they are read. DataFusion's join needs that much for a moment, when it
//! copies them into one batch. Afterwards it needs only half, and the rest remains for the other operators of the
//! query.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result;
use datafusion::common::utils::memory::RecordBatchMemoryCounter;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnv;
use daybook_function::repeated_bytes_max;
use futures::{StreamExt, TryStreamExt, stream};

use super::Rows;

/// The most that a hash table needs for a row.
const TABLE_BYTES_PER_ROW: usize = 48;
/// An array that replaces a hash table has 4 bytes for each possible key, and may use a 32nd of the memory.
const MEMORY_BYTES_PER_POSSIBLE_KEY: usize = 4 * 32;

/// A batch of a join may have this much in copies of rows that are in memory.
const REPEATED_BYTES_MAX: usize = 64 << 20;

/// The first rows of a stream that fit in memory.
pub(super) struct Piece {
    batches: Vec<RecordBatch>,
    memory: MemoryReservation,
    /// Whether the stream has ended.
    pub is_last: bool,
}

impl Piece {
    /// Reads batches from `rows` until they end, or until this reader's share of memory is full. `readers` partitions
    /// of the join can do this at the same time. The result can have two batches that do not fit, so a join advances
    /// even if no memory is free.
    pub async fn read(rows: &mut Rows, context: &TaskContext, readers: usize) -> Result<Self> {
        let bytes_max = memory_bytes_max(context) / 2 / readers.max(1);
        let memory = MemoryConsumer::new("JoinInput").register(context.memory_pool());
        let mut batches = Vec::new();
        let mut buffers = RecordBatchMemoryCounter::new();
        let mut is_full = false;

        while let Some(batch) = rows.try_next().await? {
            let bytes = 2 * (buffers.count_batch(&batch) + batch.num_rows() * TABLE_BYTES_PER_ROW);
            batches.push(batch);
            if is_full {
                return Ok(Self { batches, memory, is_last: false });
            }
            is_full = memory.size() + bytes > bytes_max || memory.try_grow(bytes).is_err();
        }
        Ok(Self { batches, memory, is_last: true })
    }

    /// The most rows in a batch of the join, which can repeat the largest row of this piece for each of them.
    pub fn batch_rows_max(&self) -> usize {
        let row_bytes = |batch: &RecordBatch| batch.columns().iter().map(|values| repeated_bytes_max(values)).sum();
        (REPEATED_BYTES_MAX / self.batches.iter().map(row_bytes).fold(1, usize::max)).max(1)
    }

    /// Turns the batches into a stream. Their memory is reserved until the first batch is taken. The receiver then
    /// makes its own reservation.
    pub fn into_rows(self) -> Rows {
        let Self { batches, memory, .. } = self;
        let release = move |batch| {
            memory.free();
            Ok(batch)
        };
        stream::iter(batches).map(release).boxed()
    }
}

/// The context for a join of a [`Piece`]. Its memory pool refuses nothing, because the piece is known to fit. It has no
/// functions, because a join looks up none. `largest_scan` is the estimated number of rows in the largest scan of the
/// query, or 0. `rows_max` is from [`Piece::batch_rows_max`].
pub(super) fn for_join(context: &TaskContext, largest_scan: usize, rows_max: usize) -> Arc<TaskContext> {
    let mut runtime = RuntimeEnv::clone(&context.runtime_env());
    runtime.memory_pool = Arc::new(Granting(Arc::clone(context.memory_pool())));

    // An array with a slot for each integer in the range of the keys is faster than a hash table. It is worth its
    // initialization if the query reads about as many rows.
    let mut config = context.session_config().clone();
    let range_max = largest_scan.saturating_mul(2).min(memory_bytes_max(context) / MEMORY_BYTES_PER_POSSIBLE_KEY);
    if range_max > config.options().execution.perfect_hash_join_small_build_threshold {
        config.options_mut().execution.perfect_hash_join_small_build_threshold = range_max;
    }

    if rows_max < config.batch_size() {
        config = config.with_batch_size(rows_max);
    }

    let task = context.task_id();
    let session = context.session_id();
    Arc::new(TaskContext::new(task, session, config, [].into(), [].into(), [].into(), [].into(), Arc::new(runtime)))
}

fn memory_bytes_max(context: &TaskContext) -> usize {
    match context.memory_pool().memory_limit() {
        MemoryLimit::Finite(bytes) => bytes,
        MemoryLimit::Infinite | MemoryLimit::Unknown => usize::MAX,
    }
}

/// Counts all reservations in another pool, but refuses none.
#[derive(Debug)]
struct Granting(Arc<dyn MemoryPool>);

impl MemoryPool for Granting {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.0.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.0.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.0.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.0.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        self.0.grow(reservation, additional);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.0.reserved()
    }
}

impl fmt::Display for Granting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
