//! Gives a view the log's clock and the watermarks of its inputs, and requests a tick when a row is due (decision 79).
//!
//! The local clock only decides when to request a tick. It never affects a result.

use std::time::{Duration, Instant};

use daybook_command::Tick;
use daybook_dataflow::SourceId;
use daybook_shards::Cut;
use daybook_types::{Lsn, TimestampMs};

use crate::runner::{RunError, park_on};
use crate::step::{Goal, Live, Step, step_failed};

/// The minimum time between two ticks that one view requests.
const TICK_PAUSE: Duration = Duration::from_millis(100);
/// The same after a tick without effect. The log has no leader then, or its clock is behind the local one.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A follower waits this long for the leader's copy of the view, which may be stalled or may not exist.
const FOLLOWER_DELAY_MS: i64 = 500;

/// The last tick that a view has requested.
#[derive(Clone, Copy)]
pub(crate) struct RequestedTick {
    at: Instant,
    due: TimestampMs,
}

impl Live<'_> {
    pub fn uses_clock(&self) -> bool {
        self.dataflow.due_us().is_some()
    }

    /// Proposes a tick if a row is due. Returns the time until the next call is needed.
    pub fn request_tick(&mut self) -> Option<Duration> {
        let (due, shard) = (self.due()?, &self.runner.shard);
        let pause = |last: RequestedTick| {
            if last.due == due { RETRY_PAUSE } else { TICK_PAUSE }.saturating_sub(last.at.elapsed())
        };
        let delay_ms = if shard.follows() { FOLLOWER_DELAY_MS } else { 0 };

        let early_ms = u64::try_from(due.0 + delay_ms - shard.now().0).unwrap_or(0);
        let wait = Duration::from_millis(early_ms).max(self.requested_tick.map(pause).unwrap_or_default());
        if !wait.is_zero() {
            return Some(wait.min(RETRY_PAUSE));
        }

        self.requested_tick = Some(RequestedTick { at: Instant::now(), due });
        // After a failure the row is still due, so the request is repeated.
        let _ = park_on(std::pin::pin!(shard.propose(Tick)), Instant::now() + TICK_PAUSE);
        Some(TICK_PAUSE)
    }

    /// Takes a step at each LSN before `end` at which a row is due. The inputs must not change before `end`.
    pub fn follow_clock(&mut self, end: Lsn) -> Result<(), RunError> {
        let shard = &self.runner.shard;
        for steps in 0.. {
            let due = self.due().filter(|_| self.is_exact && self.position.lsn.next() < end);
            let Some(next) = due.and_then(|due| shard.clock_reaches(due)).filter(|(lsn, _)| *lsn < end) else { break };

            let is_behind = steps >= self.runner.options.steps_behind_max;
            let last = is_behind.then(|| shard.cut_at(Lsn(end.0 - 1))).flatten();
            let (lsn, time) = last.map_or(next, |cut| (cut.lsn, cut.time));

            let cut = Cut::new(lsn, time, self.position.partitions.clone());
            self.advance(Goal { cut: &cut, is_exact: true, skips_lsns: is_behind })?;
        }
        Ok(())
    }

    /// Call it before the records of a step are read, so that those that have already expired are not stored.
    ///
    /// After a long stop, the whole state can be due. The clock then moves in parts, which limits the memory.
    pub fn set_clock(&mut self, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        let (goal_us, rows) = (goal.cut.time.0.saturating_mul(1000), self.runner.options.chunk_records);
        loop {
            let limit_us = self.dataflow.clock_limit_us(goal_us, rows).map_err(step_failed)?;
            let clock_us = &mut self.dataflow.times_mut().clock_us;
            *clock_us = limit_us.max(*clock_us);
            if limit_us == goal_us {
                return Ok(());
            }

            self.is_dirty = true;
            self.step_dataflow(goal, step)?;
            self.publish_if_large(goal, step)?;
        }
    }

    /// Call it after all records of a step are read. Returns whether the dataflow must run even without input.
    pub fn set_watermarks(&mut self, cut: &Cut) -> bool {
        let mut must_run = self.due().is_some_and(|due| due <= cut.time);
        for (topic, input) in
            self.topics.iter().flat_map(|(topic, inputs)| inputs.iter().map(move |input| (*topic, *input)))
        {
            if let Some(id) = self.inputs[input].relation.watermark_id(topic)
                && let (Some(time_us), _) = self.runner.shard.watermark_at(id, cut.lsn)
            {
                must_run |= self.dataflow.times_mut().watermarks_us.insert(SourceId(input), time_us) != Some(time_us);
            }
        }

        self.is_dirty |= must_run;
        must_run
    }

    /// The first value of the clock at which a row enters or leaves.
    fn due(&self) -> Option<TimestampMs> {
        Some(TimestampMs(self.dataflow.due_us()?.checked_add(999)?.div_euclid(1000)))
    }
}
