//! Joins inputs that do not fit in memory, through temporary files. This is a Grace hash join.
//!
//! Both inputs are split into buckets by the hash of their keys, and the buckets are joined in pairs. A left bucket that is still too
//! large is split again. That does not help if most of its rows have one key, or if the join has no keys. Then one side is read
//! in pieces, and each piece is joined with the whole other side.
//!
//! This file extends two types of `spilling_join.rs`. `Join` wraps DataFusion's operator, `plan`, which is only a
//! template: *copies* of it with other inputs compare the rows. If it `is_partitioned`, each partition has its own left
//! input; otherwise all share one. A `Task` executes one `partition` of a `Join`, and `run` executes a copy. A `Piece`
//! has as many of the next rows of a stream as fit in memory, which `readers` partitions share. It `is_last` if the
//! stream has ended.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use datafusion::arrow::compute::{concat_batches, take_record_batch};
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::common::{DataFusionError, JoinSide, JoinType, Result};
use datafusion::execution::{SpillFile, TryEmitter, async_try_stream};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_plan::SpillManager;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode};
use datafusion::physical_plan::metrics::SpillMetrics;
use daybook_function::external;
use futures::future::ready;
use futures::{StreamExt, TryStreamExt, stream};

use super::input::{InputExec, in_slices};
use super::memory::Piece;
use super::{Join, Plan, Rows, Task};
use crate::SqlError;

const BUCKETS: usize = 16;
const SPLITS_MAX: u64 = 3;
/// Batches are collected up to this size before they are split, so that those in the files are not too small.
const SPLIT_BYTES: usize = 1 << 20;
/// Differs from the seeds with which DataFusion has already distributed the rows among partitions.
const SEED: u64 = 0x6461_7962_6f6f_6b00;

/// Some rows of one input.
#[derive(Clone)]
pub(super) struct Bucket {
    /// `None` if it has no rows.
    file: Option<Arc<dyn SpillFile>>,
    rows: usize,
    reader: Arc<SpillManager>,
}

/// The rows of both inputs that can match each other.
struct Pair {
    left: Bucket,
    right: Bucket,
    splits: u64,
    can_split: bool,
}

/// A join in which the rows of one side are in memory.
#[derive(Clone, Copy)]
struct Pass {
    join_type: JoinType,
    in_memory: JoinSide,
}

impl Task {
    /// Returns the joined rows of this partition. `left` is the left input, which has already been split once.
    pub fn join_on_disk(self, left: Vec<Bucket>) -> Result<Rows> {
        // If the partitions share the left input, a left row is unmatched only if none of them has a partner for it. So
        // for a join that must know this, the first partition reads the right inputs of all, and the others return
        // nothing.
        let needs_all = !self.join.is_partitioned && returns_unpaired_left_rows(self.join.join_type);
        let partitions = match (needs_all, self.partition) {
            (false, own) => own..own + 1,
            (true, 0) => 0..self.join.partitions(),
            (true, _) => return Ok(stream::empty().boxed()),
        };
        let input = self.join.input(JoinSide::Right);
        let inputs = partitions.map(|partition| input.execute(partition, Arc::clone(&self.context)));
        let right = stream::select_all(inputs.collect::<Result<Vec<_>>>()?).boxed();

        let limit = self.join.plan.fetch().unwrap_or(usize::MAX);
        let rows = async_try_stream(move |joins| self.join_buckets(left, right, joins)).try_flatten();
        let limited = rows.scan(limit, |remaining, batch: Result<RecordBatch>| {
            ready((*remaining > 0).then(|| {
                let batch = batch?;
                let count = batch.num_rows().min(*remaining);
                *remaining -= count;
                Ok(batch.slice(0, count))
            }))
        });
        Ok(limited.boxed())
    }

    /// Splits `right` like `left`, and emits one stream of joined rows for each pair of buckets, or for each piece of
    /// one. Each stream is read to its end before this continues, so only one piece is in memory.
    async fn join_buckets(
        self,
        left: Vec<Bucket>,
        right: Rows,
        mut joins: TryEmitter<Rows, DataFusionError>,
    ) -> Result<()> {
        let readers = self.join.partitions();
        let mut pending = pairs(left, self.split(right, JoinSide::Right, 0).await?, 1);
        while let Some(pair) = pending.pop() {
            let mut rows = pair.left.read()?;
            let piece = Piece::read(&mut rows, &self.context, readers).await?;
            if piece.is_last {
                let pass = Pass { join_type: self.join.join_type, in_memory: JoinSide::Left };
                let joined = self.join_piece(piece, &pair.right, pass)?;
                joins.emit(joined).await;
                continue;
            }
            if pair.can_split {
                let left = self.split(piece.into_rows().chain(rows).boxed(), JoinSide::Left, pair.splits).await?;
                let right = pair.right.read()?;
                pending.extend(pairs(left, self.split(right, JoinSide::Right, pair.splits).await?, pair.splits + 1));
                continue;
            }

            drop((piece, rows));
            for pass in passes(self.join.join_type) {
                let (own, other) = if pass.in_memory == JoinSide::Left {
                    (&pair.left, &pair.right)
                } else {
                    (&pair.right, &pair.left)
                };
                let mut rows = own.read()?;
                let mut is_done = false;
                while !is_done {
                    let piece = Piece::read(&mut rows, &self.context, readers).await?;
                    is_done = piece.is_last;
                    let joined = self.join_piece(piece, other, pass)?;
                    joins.emit(joined).await;
                }
            }
        }
        Ok(())
    }

    /// Writes the rows of one side to files. They have been split `splits` times before.
    pub async fn split(&self, mut rows: Rows, side: JoinSide, splits: u64) -> Result<Vec<Bucket>> {
        let keys = self.join.keys(side);
        let schema = self.join.input(side).schema();
        let metrics = SpillMetrics::new(&self.join.metrics, self.partition);
        let reader = Arc::new(SpillManager::new(self.context.runtime_env(), metrics, schema));
        let mut files = Vec::new();
        for _ in 0..if keys.is_empty() { 1 } else { BUCKETS } {
            files.push((reader.create_in_progress_file("join")?, 0));
        }

        let batch_rows = self.context.session_config().batch_size();
        while let Some(batch) = next_large_batch(&mut rows).await? {
            for ((file, count), part) in files.iter_mut().zip(by_hash(batch, &keys, splits)?) {
                for at in (0..part.num_rows()).step_by(batch_rows) {
                    file.append_batch(&part.slice(at, batch_rows.min(part.num_rows() - at)))?;
                }
                *count += part.num_rows();
            }
        }

        let mut buckets = Vec::new();
        for (mut file, rows) in files {
            buckets.push(Bucket { file: file.finish()?, rows, reader: Arc::clone(&reader) });
        }
        Ok(buckets)
    }

    fn join_piece(&self, piece: Piece, other: &Bucket, pass: Pass) -> Result<Rows> {
        let rows_max = piece.batch_rows_max();
        let own = piece.into_rows();
        let other = in_slices(other.read()?, rows_max);
        let (left, right) = if pass.in_memory == JoinSide::Left { (own, other) } else { (other, own) };
        let input = |side, rows| InputExec::single(self.join.input(side).schema(), rows);
        let copy = self.join.copy(input(JoinSide::Left, left), input(JoinSide::Right, right), pass)?;

        let join = self.join.clone();
        Ok(self.run(&copy, 0, rows_max)?.map(move |batch| join.result_of(&batch?, pass)).boxed())
    }
}

impl Join {
    /// The keys by which the rows of `side` are split. There are none for NOT IN, where a NULL affects the rows with
    /// all other keys.
    fn keys(&self, side: JoinSide) -> Vec<PhysicalExprRef> {
        let join = self.plan.downcast_ref::<HashJoinExec>().filter(|join| !join.null_aware);
        let keys = join.map(HashJoinExec::on).unwrap_or_default().iter();
        keys.map(|(left, right)| Arc::clone(if side == JoinSide::Left { left } else { right })).collect()
    }

    /// The copy has one partition, and returns all columns and rows.
    fn copy(&self, left: Plan, right: Plan, pass: Pass) -> Result<Plan> {
        let is_swapped = pass.in_memory == JoinSide::Right;
        if let Some(join) = self.plan.downcast_ref::<HashJoinExec>() {
            let builder = join.builder().reset_state().with_new_children(vec![left, right])?.with_type(pass.join_type);
            let copy = builder.with_projection(None).with_fetch(None).with_partition_mode(PartitionMode::CollectLeft);
            return if is_swapped { copy.build()?.swap_inputs(PartitionMode::CollectLeft) } else { copy.build_exec() };
        }

        let filter = self.plan.downcast_ref::<NestedLoopJoinExec>().and_then(|join| join.filter().cloned());
        let copy = NestedLoopJoinExec::try_new(left, right, filter, &pass.join_type, None)?;
        if is_swapped { copy.swap_inputs() } else { Ok(Arc::new(copy)) }
    }

    /// Gives the rows of a copy the columns of the join.
    fn result_of(&self, batch: &RecordBatch, pass: Pass) -> Result<RecordBatch> {
        let mut columns = Vec::new();
        if (self.join_type, pass.join_type) == (JoinType::Full, JoinType::RightAnti) {
            let left = self.input(JoinSide::Left).schema();
            columns.extend(left.fields().iter().map(|field| new_null_array(field.data_type(), batch.num_rows())));
        }
        columns.extend_from_slice(batch.columns());

        let of_hash = self.plan.downcast_ref::<HashJoinExec>().and_then(|join| join.projection.as_deref());
        let of_loop = self.plan.downcast_ref::<NestedLoopJoinExec>().and_then(|join| join.projection().as_deref());
        if let Some(projection) = of_hash.or(of_loop) {
            columns = projection.iter().map(|at| Arc::clone(&columns[*at])).collect();
        }
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.plan.schema(), columns, &options)?)
    }
}

impl Bucket {
    /// Fails if the statement is interrupted. The session reports the exact reason.
    fn read(&self) -> Result<Rows> {
        let Some(file) = &self.file else { return Ok(stream::empty().boxed()) };
        let check = |batch| match daybook_account::current_interruption() {
            Some(_) => Err(external(SqlError::statement_timeout())),
            None => batch,
        };
        Ok(self.reader.read_spill_as_stream_unbuffered(Arc::clone(file), None)?.map(check).boxed())
    }
}

fn pairs(left: Vec<Bucket>, right: Vec<Bucket>, splits: u64) -> Vec<Pair> {
    assert_eq!(left.len(), right.len(), "both inputs of a join have the same buckets");
    let total: usize = left.iter().map(|bucket| bucket.rows).sum();
    let pair = |(left, right): (Bucket, Bucket)| {
        // A bucket with more than half of all rows probably has one frequent key, which another hash would not divide.
        let can_split = splits < SPLITS_MAX && left.rows <= total / 2;
        Pair { left, right, splits, can_split }
    };
    left.into_iter().zip(right).map(pair).collect()
}

/// Whether the join returns left rows alone, depending on whether they have a partner.
fn returns_unpaired_left_rows(join_type: JoinType) -> bool {
    matches!(join_type, JoinType::Left | JoinType::Full | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark)
}

/// The passes that join a pair which cannot be split further. Each piece meets the whole other side, so a pass can tell
/// whether a row has a partner only for the side that is read in pieces. A full join therefore needs two: a left join,
/// and an anti join for the unmatched right rows.
fn passes(join_type: JoinType) -> Vec<Pass> {
    let pass = |join_type, in_memory| Pass { join_type, in_memory };
    match join_type {
        JoinType::Full => vec![pass(JoinType::Left, JoinSide::Left), pass(JoinType::RightAnti, JoinSide::Right)],
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => {
            vec![pass(join_type, JoinSide::Right)]
        }
        _ => vec![pass(join_type, JoinSide::Left)],
    }
}

async fn next_large_batch(rows: &mut Rows) -> Result<Option<RecordBatch>> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    while bytes < SPLIT_BYTES
        && let Some(batch) = rows.try_next().await?
    {
        // A batch can have rows without columns.
        bytes += batch.get_array_memory_size() + batch.num_rows();
        batches.push(batch);
    }
    if bytes < SPLIT_BYTES {
        // A stream must not be polled after its end.
        *rows = stream::empty().boxed();
    }
    let Some(first) = batches.first() else { return Ok(None) };
    Ok(Some(concat_batches(&first.schema(), &batches)?))
}

/// The rows for each bucket.
fn by_hash(batch: RecordBatch, keys: &[PhysicalExprRef], splits: u64) -> Result<Vec<RecordBatch>> {
    if keys.is_empty() {
        return Ok(vec![batch]);
    }
    let keys = keys.iter().map(|key| key.evaluate(&batch)?.into_array(batch.num_rows())).collect::<Result<Vec<_>>>()?;
    let mut hashes = vec![0; batch.num_rows()];
    create_hashes(&keys, &RandomState::with_seed(SEED + splits), &mut hashes)?;

    let mut buckets = vec![Vec::new(); BUCKETS];
    for (row, hash) in hashes.into_iter().enumerate() {
        buckets[(hash >> 32) as usize % BUCKETS].push(row as u32);
    }
    buckets.into_iter().map(|rows| Ok(take_record_batch(&batch, &UInt32Array::from(rows))?)).collect()
}
