//! The target of a sink `INTO EVENTS` with `if_unchanged = 'true'`, whose rows are *decisions* that later events can cancel.
//!
//! Suppose that the query has a row for each order that is unpaid after an hour. A payment can be stored after the view has
//! computed that row, and before the sink appends `OrderExpired`. So the target takes a batch only as a list of keys, and
//! does this for the first key of each stream:
//!
//! 1. It reads the version of the stream.
//! 2. It waits until the view has all events up to that moment, and looks up the key. Without a row, nothing is appended.
//! 3. It omits the row if an event with its tag exists. So a row that is sent again, as after a crash, has no effect.
//! 4. It appends the event if the stream still has that version. Otherwise it begins again.
//!
//! Invariant: an event follows exactly those events of its stream from which its row was computed.

use std::collections::{BTreeMap, VecDeque};

use arrow::array::RecordBatch;
use async_trait::async_trait;
use daybook_command::{ActualVersion, EventsRefusal, ExpectedVersion, SinkChange, SinkRefusal};
use daybook_connector_api::sink::{Delivery, Epoch, RefusedRow, SinkBatch, SinkPosition, Target, TargetError};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_record::event::StreamName;
use daybook_view::{KeyRows, KeyedView, LaterKeys, RowKey, RowKeys, SinkFeed};

use super::rows::DerivedEvent;
use super::{BATCH_ROWS_MAX, EventTarget, LOST_VIEW, TOMBSTONED};
use crate::fault::Fault;
use crate::progress::{SinkLog, to_json};
use crate::runner::Environment;
use crate::topic_target::COMMIT_ENTRY_BYTES_MAX;
use crate::upserts::when_readable;

/// After this many conflicts, a row is parked, so that a busy stream does not delay the others.
const ATTEMPTS_MAX: u32 = 10;
const BUSY: &str = "its stream has changed during each attempt to append the event";

pub(crate) struct ConditionalTarget {
    events: EventTarget,
    view: KeyedView,
    keys: RowKeys,
}

/// The rows of a batch that belong to one stream and are not decided yet, in the order of their causes.
struct Undecided {
    stream: StreamName,
    rows: VecDeque<usize>,
    conflicts: u32,
}

/// The event of the first undecided row of a stream.
struct Decision {
    /// The index of the stream.
    of: usize,
    event: DerivedEvent,
    expected: ExpectedVersion,
}

impl ConditionalTarget {
    pub async fn connect(environment: &Environment, log: SinkLog, sink: &SinkDefinition) -> Result<Self, Fault> {
        let plan = environment.plan(sink)?;
        let events = EventTarget::connect(environment, log, sink, &plan).await?;
        let SinkFeed::View(view) = plan.feed else { return Err(TargetError::invalid(LOST_VIEW).into()) };
        Ok(Self { events, view: *view, keys: plan.keys })
    }

    /// Groups the rows that are not deleted by their streams, and refuses the invalid ones.
    fn undecided(&self, batch: &SinkBatch, refused: &mut Vec<RefusedRow>) -> Result<Vec<Undecided>, Fault> {
        let events = self.events.convert(batch, &*self.events.topic()?, &self.events.read_topics())?;
        let mut streams = BTreeMap::<StreamName, VecDeque<usize>>::new();
        for row in super::rows::by_cause_position(&batch.rows)?.into_iter().filter(|row| !batch.deletes[*row]) {
            match &events[row] {
                Ok(Some(event)) => streams.entry(event.stream.clone()).or_default().push_back(row),
                Ok(None) => {}
                Err(reason) => refused.push(RefusedRow { row, reason: reason.clone() }),
            }
        }
        Ok(streams.into_iter().map(|(stream, rows)| Undecided { stream, rows, conflicts: 0 }).collect())
    }

    /// Steps 1 to 3, for the first row of each of `streams`. Removes each row that needs no event or is refused.
    async fn decide(
        &mut self,
        (batch, keys): (&SinkBatch, &[RowKey]),
        streams: &mut [Undecided],
        refused: &mut Vec<RefusedRow>,
    ) -> Result<Vec<Decision>, Fault> {
        let topic = self.events.topic()?;
        let shard = self.events.log.shard.clone();
        let found = streams.iter().map(|own| shard.stream(topic.id, own.stream.to_string()));
        let versions = found.map(|found| Ok(found?.map_or(ActualVersion::None, |stream| stream.actual())));
        let versions = versions.collect::<Result<Vec<_>, Fault>>()?;

        let KeyRows { rows, counts } =
            self.current_rows(&Vec::from_iter(streams.iter().map(|own| keys[own.rows[0]].clone()))).await?;
        let events = self.events.events(&with_rows(batch, rows), &topic).await?;
        let tags = events.iter().flatten().flatten().map(|event| (event.tag.clone(), 0));
        let mut earlier = shard.nth_with_tags(topic.id, tags.collect())?.into_iter();

        let mut decisions = Vec::new();
        let mut bytes = 0;
        for (of, event) in events.into_iter().enumerate() {
            let is_appended = matches!(event, Ok(Some(_))) && earlier.next().flatten().is_some();
            let reason = match (event, expectation(versions[of])) {
                // The runner parks a key that several rows have.
                _ if counts[of] != 1 || is_appended => None,
                (Ok(None), _) => None,
                (Err(reason), _) => Some(reason),
                (_, None) => Some(TOMBSTONED.to_owned()),
                _ if streams[of].conflicts >= ATTEMPTS_MAX => Some(BUSY.to_owned()),
                _ if bytes >= COMMIT_ENTRY_BYTES_MAX / 2 => continue,
                (Ok(Some(event)), Some(expected)) => {
                    bytes += event.event.data.len() + event.event.metadata.as_ref().map_or(0, |own| own.len());
                    decisions.push(Decision { of, event, expected });
                    continue;
                }
            };
            let row = streams[of].finish_row();
            refused.extend(reason.map(|reason| RefusedRow { row, reason }));
        }
        Ok(decisions)
    }

    /// The rows of the first `keys`, when the view has every entry that was committed before the call.
    async fn current_rows(&self, keys: &[RowKey]) -> Result<KeyRows, Fault> {
        let shard = &self.events.log.shard;
        shard.catch_up().await?;
        let lsn_min = shard.applied();
        self.view.request(lsn_min);
        when_readable(&self.view.view, || {
            let lsn = self.view.latest(lsn_min)?;
            self.view.view.check_rows()?;
            self.view.rows(lsn, keys, &mut LaterKeys::default())
        })
        .await
    }

    /// Step 4. One conflict refuses the whole command, so that is repeated without the changed streams.
    async fn append(&mut self, mut decisions: Vec<Decision>, streams: &mut [Undecided]) -> Result<(), Fault> {
        let read_at = self.events.read_at.take().unwrap_or_default();
        while !decisions.is_empty() {
            let events = self.events.append_command(decisions.iter().map(|own| (&own.event, own.expected)))?;
            let epoch = self.events.epoch.0;
            let position = to_json(&self.events.stored);
            let conflicts =
                match self.events.log.propose(SinkChange::AppendEvents { epoch, position, read_at, events }).await? {
                    Ok(_) => break,
                    Err(SinkRefusal::Events(EventsRefusal::Conflicts(conflicts))) => conflicts,
                    Err(refusal) => return Err(refusal.into()),
                };

            let mut changed = Vec::from_iter(conflicts.iter().map(|conflict| conflict.stream as usize));
            changed.sort_unstable();
            changed.into_iter().rev().for_each(|at| streams[decisions.remove(at).of].conflicts += 1);
        }

        decisions.iter().for_each(|own| _ = streams[own.of].finish_row());
        Ok(())
    }
}

impl Undecided {
    fn finish_row(&mut self) -> usize {
        self.conflicts = 0;
        self.rows.pop_front().expect("a stream without rows is removed")
    }
}

#[async_trait]
impl Target for ConditionalTarget {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        let position = self.events.claim(epoch).await?;
        // Each append stores the position again.
        self.events.stored.position.clone_from(&position);
        Ok(position)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        self.events.cycles.repeat().map_err(Fault::from)?;
        let keys = self.keys.of(&batch.rows).map_err(Fault::from)?;
        let mut refused = Vec::new();
        let mut streams = self.undecided(batch, &mut refused)?;
        while !streams.is_empty() {
            let decisions = self.decide((batch, &keys), &mut streams, &mut refused).await?;
            self.append(decisions, &mut streams).await?;
            streams.retain(|own| !own.rows.is_empty());
        }

        refused.sort_by_key(|own| own.row);
        Ok(refused)
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.events.commit(position).await
    }

    fn delivery(&self) -> Delivery {
        Delivery { batch_rows_max: BATCH_ROWS_MAX, ..Delivery::default() }
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.events.check_idle().await
    }
}

/// `None` if nothing can be appended.
fn expectation(actual: ActualVersion) -> Option<ExpectedVersion> {
    match actual {
        ActualVersion::None => Some(ExpectedVersion::NoStream),
        ActualVersion::At(version) => Some(ExpectedVersion::Exact(version)),
        ActualVersion::SoftDeleted(_) => Some(ExpectedVersion::SoftDeleted),
        ActualVersion::Tombstoned => None,
    }
}

/// A batch with current rows of the view, none of which comes from a parked copy.
fn with_rows(batch: &SinkBatch, rows: RecordBatch) -> SinkBatch {
    let none = vec![false; rows.num_rows()];
    SinkBatch { rows, deletes: none.clone(), is_new: none, is_parked: Vec::new(), ..batch.clone() }
}
