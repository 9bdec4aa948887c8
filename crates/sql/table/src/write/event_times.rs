//! Refuses an inserted row that is late: its time is before the watermark of its table. The table would omit such a
//! row, so the `INSERT` would otherwise succeed without any effect.
//!
//! The statement checks its rows, so that the error can name a line of a `COPY`. The watermark can advance until the commit,
//! so apply checks the earliest time again.
//!
//! The *watermark* is the time up to which the table assumes that all rows have arrived. *Apply* is the code that
//! executes the entries of the log in order, on every member.
//!
//! This file extends `Writes` (`writes.rs`), which buffers the records of one open SQL transaction until its commit.
//! Its list `event_times` gets an entry whenever a table gets an earlier time than before. So the last entry of a
//! watermark counts, and a rollback to a savepoint only shortens the list.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::arrow::datatypes::TimestampMicrosecondType;
use datafusion::arrow::temporal_conversions::timestamp_us_to_datetime;
use daybook_handle::WatermarkId;
use daybook_text::{SqlError, sqlstate};

use crate::write::error::{RowError, internal};
use crate::write::{WritableTable, Writes};

/// The earliest event time of the rows that a transaction has inserted into a table so far.
#[derive(Debug)]
pub(crate) struct EarliestTime {
    watermark: WatermarkId,
    table: Arc<WritableTable>,
    time_us: i64,
}

impl Writes {
    /// Fails if one of the new `rows` of `table` is late. Otherwise makes the commit fail if one is late by then.
    pub fn require_timely(&mut self, table: &Arc<WritableTable>, rows: &RecordBatch) -> Result<(), RowError> {
        let Some(column) = table.definition.watermark.map(|watermark| watermark.column) else { return Ok(()) };
        let topic = self.open(table)?.topic.id;
        let Some(watermark) = table.definition.watermark_id(topic) else { return Ok(()) };

        let times = rows.column(column).as_primitive_opt::<TimestampMicrosecondType>();
        let times = times.ok_or_else(|| internal("the column of a watermark is not a timestamp"))?;
        let earliest = times.iter().enumerate().filter_map(|(row, time_us)| Some((time_us?, row))).min();
        let Some((time_us, row)) = earliest else { return Ok(()) };
        if self.earliest_time(watermark).is_some_and(|known| known.time_us <= time_us) {
            return Ok(());
        }

        let earliest = EarliestTime { watermark, table: Arc::clone(table), time_us };
        let (current, _) = table.shard.watermark_at(watermark, table.shard.applied());
        if let Some(watermark_us) = current.filter(|watermark_us| time_us < *watermark_us) {
            return Err(RowError::new(row, earliest.late(watermark_us)));
        }
        self.event_times.push(earliest);
        Ok(())
    }

    /// The times that apply must check. It omits the tables to which the commit writes nothing.
    pub(crate) fn earliest_times(&self) -> Vec<(WatermarkId, i64)> {
        let is_written = |each: &&EarliestTime| {
            self.topics.iter().any(|writes| writes.topic.id == each.watermark.topic && !writes.batches.is_empty())
        };
        let mut times = BTreeMap::new();
        times.extend(self.event_times.iter().filter(is_written).map(|each| (each.watermark, each.time_us)));
        Vec::from_iter(times)
    }

    /// The error for a commit that apply has refused, because `watermark` had reached `watermark_us`.
    pub(crate) fn late_at_commit(&self, watermark: WatermarkId, watermark_us: i64) -> SqlError {
        match self.earliest_time(watermark) {
            Some(earliest) => earliest.late(watermark_us),
            None => internal("the commit was refused for a watermark that it has not named"),
        }
    }

    fn earliest_time(&self, watermark: WatermarkId) -> Option<&EarliestTime> {
        self.event_times.iter().rfind(|known| known.watermark == watermark)
    }
}

impl EarliestTime {
    fn late(&self, watermark_us: i64) -> SqlError {
        let shown = |us| timestamp_us_to_datetime(us).map_or_else(|| "-infinity".to_owned(), |at| format!("{at} UTC"));
        let message = format!(
            "new row for table \"{}\" is late: its time {} is before the watermark {}",
            self.table.definition.name,
            shown(self.time_us),
            shown(watermark_us)
        );
        SqlError::new(sqlstate::CHECK_VIOLATION, message)
            .with_hint("insert rows in the order of their times, or declare a longer delay in the WATERMARK clause")
    }
}
