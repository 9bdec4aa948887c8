//! Estimates for the planner how many rows a scan returns, and the range, the NULLs and the distinct values of each
//! column. The planner needs these to choose the order of joins.
//!
//! Each *chunk* (a file of the column cache) has a summary of its columns in memory, so no file is read. The numbers
//! are scaled up to include the rows without a chunk. If less than half of the rows are cached, only the number of
//! rows is given.

use datafusion::arrow::datatypes::{DataType, SchemaRef, TimeUnit};
use datafusion::common::stats::Precision;
use datafusion::common::{ColumnStatistics, ScalarValue, Statistics};

use crate::column_cache::Chunk;
use crate::column_cache::key::{Key, float_of_key};
use crate::column_cache::summary::{ColumnSummary, SMALLEST_HASHES};

/// The rows, value ranges, null counts and distinct values of `chunks`, for all columns of `schema`. All are inexact.
pub fn statistics(schema: &SchemaRef, chunks: &[Chunk]) -> Statistics {
    let columns = Vec::from_iter(0..schema.fields().len());
    estimate(schema, &columns, chunks, chunks.iter().map(Chunk::rows).sum())
}

/// The statistics of `rows` rows that resemble those of `chunks`. `schema` has the fields of `columns`.
pub(crate) fn estimate(schema: &SchemaRef, columns: &[usize], chunks: &[Chunk], rows: usize) -> Statistics {
    let mut statistics = Statistics::new_unknown(schema).with_num_rows(Precision::Inexact(rows));
    let cached: usize = chunks.iter().map(Chunk::rows).sum();
    if cached == 0 || cached < rows / 2 {
        return statistics;
    }

    let scaled = |count: usize| (count as f64 * rows as f64 / cached as f64) as usize;
    let mut total_bytes = 0;
    for ((column, field), result) in columns.iter().zip(schema.fields()).zip(&mut statistics.column_statistics) {
        let summaries = Vec::from_iter(chunks.iter().map(|chunk| &chunk.summary().columns[*column]));
        let ranges = || summaries.iter().filter_map(|summary| summary.range.as_ref());
        let limit = |key: Option<&Key<'_>>| key.and_then(|key| value_of(key, field.data_type()));
        let limits = limit(ranges().map(|(min, _)| min).min()).zip(limit(ranges().map(|(_, max)| max).max()));
        let (min, max) = limits.unzip();

        let bytes = scaled(summaries.iter().map(|summary| summary.decoded_bytes).sum());
        total_bytes += bytes;
        *result = ColumnStatistics {
            null_count: Precision::Inexact(scaled(summaries.iter().map(|summary| summary.nulls).sum()).min(rows)),
            min_value: min.map_or(Precision::Absent, Precision::Inexact),
            max_value: max.map_or(Precision::Absent, Precision::Inexact),
            distinct_count: distinct(&summaries).map_or(Precision::Absent, |count| Precision::Inexact(count.min(rows))),
            byte_size: Precision::Inexact(bytes),
            ..ColumnStatistics::new_unknown()
        };
    }
    statistics.with_total_byte_size(Precision::Inexact(total_bytes))
}

/// Estimates the distinct values of a column in several chunks. The more values there are, the smaller are their
/// smallest hashes (the method "k minimum values"). `None` if the summaries have no hashes for this type.
fn distinct(summaries: &[&ColumnSummary]) -> Option<usize> {
    let mut smallest: Vec<u32> = Vec::new();
    for summary in summaries {
        let limit = smallest.get(SMALLEST_HASHES - 1).copied().unwrap_or(u32::MAX);
        smallest.extend(summary.smallest_hashes.iter().take_while(|hash| **hash < limit));
        smallest.sort_unstable();
        smallest.dedup();
        smallest.truncate(SMALLEST_HASHES);
    }
    let estimate = match smallest.get(SMALLEST_HASHES - 1) {
        Some(last) => ((SMALLEST_HASHES as u64 - 1) << 32) as usize / (*last as usize + 1),
        None => smallest.len(),
    };

    let counts = || summaries.iter().map(|summary| summary.distinct);
    let least = counts().max().filter(|count| *count > 0)?;
    let most = counts().sum();
    Some(if are_disjoint(summaries) { most } else { estimate.clamp(least, most) })
}

fn are_disjoint(summaries: &[&ColumnSummary]) -> bool {
    let mut ranges = Vec::from_iter(summaries.iter().filter_map(|summary| summary.range.as_ref()));
    ranges.sort();

    // Neighbors can share one value, unless it is all that one of them has.
    ranges.is_sorted_by(|earlier, later| earlier.1 < later.0 || earlier.1 == later.0 && earlier != later)
}

/// Converts a minimum or maximum back to a value of its column. Only finite numbers are returned, because the planner
/// computes with them.
pub(crate) fn value_of(key: &Key<'_>, data_type: &DataType) -> Option<ScalarValue> {
    let Key::Number(number) = *key else { return None };
    let wide = i64::try_from(number).ok().filter(|wide| ![i64::MIN, i64::MAX].contains(wide));
    let narrow = i32::try_from(number).ok().filter(|narrow| ![i32::MIN, i32::MAX].contains(narrow));
    let float = wide.map(float_of_key).filter(|float| float.is_finite());

    let value = match data_type {
        DataType::Int16 => ScalarValue::Int16(i16::try_from(number).ok()),
        DataType::Int32 => ScalarValue::Int32(narrow),
        DataType::Int64 => ScalarValue::Int64(wide),
        DataType::Float32 => ScalarValue::Float32(float.map(|float| float as f32)),
        DataType::Float64 => ScalarValue::Float64(float),
        DataType::Decimal128(digits, scale) => ScalarValue::Decimal128(Some(number), *digits, *scale),
        DataType::Date32 => ScalarValue::Date32(narrow),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => ScalarValue::TimestampMicrosecond(wide, zone.clone()),
        _ => return None,
    };
    Some(value).filter(|value| !value.is_null())
}
