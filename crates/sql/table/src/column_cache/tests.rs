//! Chunks on disk: their types, damage, the budget, erasures and the background thread.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use bytes::Bytes;
use datafusion::arrow::array::*;
use datafusion::arrow::buffer::{BooleanBuffer, OffsetBuffer};
use datafusion::arrow::compute::{concat_batches, take};
use datafusion::arrow::datatypes::{Field, Int64Type, IntervalMonthDayNano, Schema, i256};
use datafusion::common::DataFusionError;
use datafusion::common::stats::Precision;
use datafusion::logical_expr::{Expr, col, lit};
use datafusion::physical_plan::collect;
use daybook_record::erasure_rule::{Erasure, ErasureRule, Erasures, Selector};
use daybook_types::{Lsn, TopicId};
use tempfile::TempDir;

use crate::column_cache::cache::EVICTION_AGE;
use crate::column_cache::*;

/// The rows that [`numbered`] returns for a range, and their chunk.
struct Numbers(Range<i64>, Chunk);

impl Part for Numbers {
    fn chunk(&self) -> Option<&Chunk> {
        Some(&self.1)
    }

    fn rows(&self) -> usize {
        self.1.rows()
    }

    fn selection(&self) -> Result<Option<BooleanBuffer>, CacheError> {
        Ok(Some(self.0.clone().map(|_| true).collect()))
    }

    fn read_source(&self, columns: &[usize]) -> Result<Batches, DataFusionError> {
        Ok(Box::new(std::iter::once(Ok(numbered(self.0.clone()).project(columns)?))))
    }
}

/// The names are not in the order of the ids, so only a Bloom filter can skip chunks for them.
fn numbered(ids: Range<i64>) -> RecordBatch {
    let names = StringArray::from_iter_values(ids.clone().map(name));
    let columns: [(_, ArrayRef); 2] = [("id", Arc::new(Int64Array::from_iter_values(ids))), ("name", Arc::new(names))];
    RecordBatch::try_from_iter(columns).unwrap()
}

fn name(id: i64) -> String {
    format!("name {} of {id}", id % 10)
}

fn identity(name: &str) -> SetIdentity {
    let relation = CachedRelation::Topic(TopicId::default(), name.to_owned());
    SetIdentity { relation, version: Bytes::new(), topics: vec![TopicId::default()], erased_to: Lsn(0) }
}

fn open(dir: &TempDir, options: CacheOptions) -> ColumnCache {
    ColumnCache::open(dir.path().join("cache"), CacheOptions { reserved_bytes_max: 0, ..options }).unwrap()
}

fn numbers_set(cache: &ColumnCache, name: &str) -> ChunkSet {
    cache.set(&identity(name), &numbered(0..0).schema()).unwrap()
}

fn encoded(set: &ChunkSet, ids: Range<i64>) -> NewChunk {
    let mut writer = set.writer().unwrap();
    writer.write(&numbered(ids.clone())).unwrap();
    writer.finish(&ids, Lsn(1)).unwrap()
}

fn add(set: &ChunkSet, ids: Range<i64>) -> Result<(), CacheError> {
    set.replace(&[], vec![encoded(set, ids)])
}

fn files(dir: &TempDir) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.path().join("cache")).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// The ids that the scan returns, and the chunks that it has read.
async fn scan(chunks: &[Chunk], filters: &[Expr]) -> (Vec<i64>, usize) {
    let part = |chunk: &Chunk| {
        Arc::new(Numbers(chunk.covers::<Range<i64>>().unwrap().clone(), chunk.clone())) as Arc<dyn Part>
    };
    let scan = ChunkScan {
        indexes: &[],
        name: "numbers".to_owned(),
        schema: numbered(0..0).schema(),
        projection: Some(&[1, 0]),
        filters,
        parts: chunks.iter().map(part).collect(),
        threads: 1,
        source_metric: "rows_from_log",
        shows_counts: true,
    };

    let plan = scan.plan().unwrap();
    let mut ids = Vec::new();
    for batch in collect(Arc::clone(&plan), Arc::default()).await.unwrap() {
        let own = batch.column(1).as_primitive::<Int64Type>().values().to_vec();
        assert!(batch.column(0).as_string::<i32>().iter().flatten().eq(own.iter().copied().map(name)));
        ids.extend(own);
    }
    (ids, plan.metrics().unwrap().sum_by_name("chunks_read").unwrap().as_usize())
}

fn all_types() -> RecordBatch {
    let interval = |nanoseconds| Some(IntervalMonthDayNano::new(-1, i32::MAX, nanoseconds));
    let decimals = |most: i128| Decimal128Array::from(vec![Some(-most), None, Some(0), Some(most)]);
    let wide = Decimal256Array::from(vec![Some(i256::from_i128(i128::MIN)), None, Some(i256::ZERO), Some(i256::ONE)]);
    let plain: Vec<ArrayRef> = vec![
        Arc::new(BooleanArray::from(vec![Some(true), None, Some(false), Some(true)])),
        Arc::new(Int16Array::from(vec![Some(i16::MIN), None, Some(0), Some(i16::MAX)])),
        Arc::new(Int32Array::from(vec![Some(i32::MIN), None, Some(i32::MAX), Some(0)])),
        Arc::new(Int64Array::from(vec![Some(i64::MIN), None, Some(i64::MAX), Some(0)])),
        Arc::new(UInt64Array::from(vec![Some(u64::MAX), None, Some(1), Some(0)])),
        Arc::new(Float32Array::from(vec![Some(-0.0), None, Some(0.0), Some(-f32::NAN)])),
        Arc::new(Float64Array::from(vec![Some(0.0), Some(-0.0), Some(f64::NAN), Some(-f64::NAN)])),
        Arc::new(decimals(9).with_precision_and_scale(1, 1).unwrap()),
        Arc::new(decimals(10_i128.pow(18) - 1).with_precision_and_scale(18, 2).unwrap()),
        Arc::new(decimals(10_i128.pow(38) - 1).with_precision_and_scale(38, 10).unwrap()),
        Arc::new(wide.with_precision_and_scale(60, 5).unwrap()),
        Arc::new(StringArray::from(vec![Some(""), None, Some("é"), Some("z")])),
        Arc::new(BinaryArray::from_opt_vec(vec![Some(&[0xff; 100][..]), None, Some(b""), Some(b"\0")])),
        Arc::new(LargeBinaryArray::from_opt_vec(vec![Some(b"\x02\0\0"), None, Some(b"\x02\0\x01"), Some(b"\x05\0\0")])),
        Arc::new(Date32Array::from(vec![Some(i32::MIN), None, Some(0), Some(i32::MAX)])),
        Arc::new(Time64MicrosecondArray::from(vec![Some(0), None, Some(1), Some(86_400_000_000)])),
        Arc::new(TimestampMicrosecondArray::from(vec![Some(i64::MIN), None, Some(1), Some(i64::MAX)])),
        Arc::new(TimestampMicrosecondArray::from(vec![0, 1, 2, 3]).with_timezone("Europe/Berlin")),
        Arc::new(IntervalMonthDayNanoArray::from(vec![interval(1), None, interval(i64::MIN), interval(0)])),
    ];

    let field = |name: &str, values: &ArrayRef| {
        let metadata = std::collections::HashMap::from([("pg_type".to_owned(), name.to_owned())]);
        Arc::new(Field::new(name, values.data_type().clone(), values.null_count() > 0).with_metadata(metadata))
    };
    let list = |values: &ArrayRef| {
        let offsets = OffsetBuffer::from_lengths([3, 0, 0, 1]);
        let nulls = vec![true, false, true, true];
        Arc::new(ListArray::new(field("element", values), offsets, Arc::clone(values), Some(nulls.into()))) as ArrayRef
    };
    let row = StructArray::from(Vec::from_iter(plain.iter().map(|values| (field("f", values), Arc::clone(values)))));

    let columns =
        Vec::from_iter(plain.iter().cloned().chain(plain.iter().map(list)).chain([Arc::new(row) as ArrayRef]));
    let schema = Schema::new(Vec::from_iter(columns.iter().map(|values| field("column", values))));
    RecordBatch::try_new(Arc::new(schema), columns).unwrap()
}

#[test]
fn every_type_is_read_as_it_was_written_also_after_a_restart() {
    // Repeated values get a dictionary.
    for repeats in [1, 20] {
        let dir = TempDir::new().unwrap();
        let distinct = all_types();
        let indexes = UInt32Array::from_iter_values((0..4 * repeats).map(|row| row % 4));
        let columns = distinct.columns().iter().map(|values| take(values, &indexes, None).unwrap());
        let rows = RecordBatch::try_new(distinct.schema(), columns.collect()).unwrap();

        let cache = open(&dir, CacheOptions::default());
        let set = cache.set(&identity("a"), &rows.schema()).unwrap();
        let mut writer = set.writer().unwrap();
        writer.write(&rows.slice(0, 1)).unwrap();
        writer.write(&rows.slice(1, rows.num_rows() - 1)).unwrap();
        set.replace(&[], vec![writer.finish(&7_u8, Lsn(3)).unwrap()]).unwrap();

        let cache = open(&dir, CacheOptions::default());
        let chunk = cache.set(&identity("a"), &rows.schema()).unwrap().chunks()[0].clone();
        assert_eq!((chunk.covers::<u8>(), chunk.lsn()), (Some(&7), Lsn(3)));
        for column in 0..rows.num_columns() {
            let expected = rows.project(&[column]).unwrap();
            let read = Vec::from_iter(chunk.read(&[column]).unwrap().map(Result::unwrap));
            assert_eq!(concat_batches(&expected.schema(), &read).unwrap(), expected);
        }
    }
}

#[test]
fn a_decimal_with_too_many_digits_is_not_stored() {
    let decimals = Decimal128Array::from(vec![i128::from(i64::MAX) + 1]).with_precision_and_scale(10, 0).unwrap();
    let rows = RecordBatch::try_from_iter([("a", Arc::new(decimals) as ArrayRef)]).unwrap();

    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    assert!(cache.set(&identity("a"), &rows.schema()).unwrap().writer().unwrap().write(&rows).is_err());
}

#[tokio::test]
async fn ranges_and_bloom_filters_skip_chunks_and_rows() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    let set = numbers_set(&cache, "a");
    (0..5).try_for_each(|number| add(&set, number * 200..(number + 1) * 200)).unwrap();
    add(&set, 0..0).unwrap();

    let chunks = set.chunks();
    assert_eq!(scan(&chunks, &[col("id").gt(lit(799_i64))]).await, (Vec::from_iter(800..1000), 1));
    assert_eq!(scan(&chunks, &[col("name").eq(lit(name(455)))]).await, (vec![455], 1));
    assert_eq!(scan(&chunks, &[col("id").in_list(vec![lit(3_i64), lit(999_i64)], false)]).await, (vec![3, 999], 2));
    assert_eq!(scan(&chunks, &[col("name").is_null()]).await, (vec![], 0));

    let id = statistics(&numbered(0..0).schema(), &chunks).column_statistics.remove(0);
    assert_eq!((id.distinct_count, id.max_value), (Precision::Inexact(1000), Precision::Inexact(999_i64.into())));
}

#[tokio::test]
async fn no_damage_of_a_file_changes_the_rows_of_a_scan() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    add(&numbers_set(&cache, "a"), 0..10).unwrap();
    let path = files(&dir).remove(0);
    let intact = fs::read(&path).unwrap();

    let flip = |path: &Path, at: usize| {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x10;
        fs::write(path, bytes).unwrap();
    };
    for at in (0..intact.len()).step_by(7) {
        // The file is damaged after the start, and then before it.
        fs::write(&path, &intact).unwrap();
        for _ in 0..2 {
            let cache = open(&dir, CacheOptions::default());
            let chunks = numbers_set(&cache, "a").chunks();
            flip(&path, at);
            let (ids, _) = scan(&chunks, &[col("name").eq(lit(name(4)))]).await;
            assert!(chunks.is_empty() || ids.contains(&4), "byte {at}");
            flip(&path, at);
        }
    }
}

#[tokio::test]
async fn the_directory_can_be_deleted() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    let set = numbers_set(&cache, "a");
    add(&set, 0..3).unwrap();

    fs::remove_dir_all(dir.path().join("cache")).unwrap();
    assert_eq!(scan(&set.chunks(), &[]).await, (vec![0, 1, 2], 0));
    assert_eq!(cache.usage(&identity("a").relation), Some(CacheUsage::default()));

    add(&set, 0..3).unwrap();
    assert_eq!(scan(&set.chunks(), &[]).await, (vec![0, 1, 2], 1));
}

#[test]
fn only_a_set_that_was_scanned_much_later_evicts_another_one() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions { disk_bytes_max: 2 * 4096, ..CacheOptions::default() });
    let [a, b] = ["a", "b"].map(|name| numbers_set(&cache, name));
    add(&a, 0..1).and_then(|()| add(&a, 1..2)).unwrap();
    assert!(matches!(add(&b, 0..1), Err(CacheError::Full)));
    a.replace(&a.chunks()[..1], vec![encoded(&a, 0..1)]).unwrap();

    let now = Instant::now();
    a.note_scan_at(now);
    b.note_scan_at(now + EVICTION_AGE / 2);
    assert!(matches!(add(&b, 0..1), Err(CacheError::Full)));

    b.note_scan_at(now + EVICTION_AGE);
    add(&b, 0..1).unwrap();
    assert!(matches!(add(&a, 0..1), Err(CacheError::Full)));
    assert_eq!((a.chunks().len(), b.chunks().len(), files(&dir).len()), (1, 1, 2));

    open(&dir, CacheOptions { disk_bytes_max: 4096, ..CacheOptions::default() });
    assert_eq!(files(&dir).len(), 1);
    open(&dir, CacheOptions { disk_bytes_max: 0, ..CacheOptions::default() });
    assert_eq!(files(&dir).len(), 0);
}

#[test]
fn another_identity_another_origin_and_a_drop_delete_chunks() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    ["a", "b", "c"].into_iter().try_for_each(|name| add(&numbers_set(&cache, name), 0..1)).unwrap();

    cache.set(&SetIdentity { version: "2".into(), ..identity("a") }, &numbered(0..0).schema());
    assert_eq!(files(&dir).len(), 2);

    cache.keep_only(|set| set.relation != identity("b").relation);
    cache.remove_dropped();
    assert_eq!(files(&dir).len(), 1);

    open(&dir, CacheOptions { origin: "later".to_owned(), ..CacheOptions::default() });
    assert_eq!(files(&dir).len(), 0);
}

#[test]
fn an_erasure_removes_chunks_that_are_replaced_written_or_from_before_a_restart() {
    let dir = TempDir::new().unwrap();
    let earlier = open(&dir, CacheOptions::default());
    add(&numbers_set(&earlier, "unused"), 0..1).unwrap();

    let cache = open(&dir, CacheOptions::default());
    let set = numbers_set(&cache, "a");
    add(&set, 0..1).unwrap();
    let being_read = set.chunks();
    set.replace(&being_read, vec![encoded(&set, 0..1)]).unwrap();
    let being_written = encoded(&set, 1..2);
    assert_eq!(files(&dir).len(), 3);

    let mut erasures = Erasures::default();
    let rules = vec![ErasureRule::new(TopicId::default(), "topic", &[Selector::Key("1".into())])];
    erasures.push(Erasure { lsn: Lsn(5), rules, ..Erasure::default() });
    cache.erase(&Arc::new(erasures)).unwrap();

    assert!(matches!(set.replace(&[], vec![being_written]), Err(CacheError::Deleted)));
    assert_eq!(files(&dir).len(), 0);

    let schema = numbered(0..0).schema();
    assert!(cache.set(&identity("a"), &schema).is_none());
    assert!(cache.set(&SetIdentity { erased_to: Lsn(5), ..identity("a") }, &schema).is_some());
}

#[test]
fn the_background_thread_continues_after_work_that_panics() {
    let dir = TempDir::new().unwrap();
    let cache = open(&dir, CacheOptions::default());
    numbers_set(&cache, "a").request(|_| panic!("the test provokes this"));

    let set = numbers_set(&cache, "b");
    let (done, ended) = mpsc::channel();
    set.request(move |set| {
        let next = set.chunks().len() as i64;
        add(set, next..next + 1)?;
        if next < 2 {
            return Ok(WorkStatus::More);
        }
        done.send(()).unwrap();
        Ok(WorkStatus::Done)
    });
    ended.recv().unwrap();
    assert_eq!(set.chunks().len(), 3);
}
