//! Translates a position in KurrentDB's `$all` to the position of the same event after its import.
//!
//! A subscriber that moves to Daybook has a checkpoint from KurrentDB. Positions are byte offsets there, so the import
//! cannot keep them. But each imported event has its former position in a header, and the order is the same. So a
//! binary search finds the event, and no map is stored.
//!
//! Here a `Position` numbers the events of all streams in their order. The *promotion* of the source ends the import.
//! Until then, only a checkpoint that the import has reached can be translated.

use std::ops::{Bound, RangeBounds};

use daybook_connector_api::source::{CaptureError, SourceContext};
use daybook_connector_statements::source::Promotion;
use daybook_event_store::{AllFrom, Direction, Filter, Recorded};
use daybook_types::Position;

use crate::event::AllPosition;
use crate::import::LastEvent;

/// Events that are read at a time while a position is searched.
const PAGE_EVENTS: usize = 32;

pub(crate) fn position_header(context: &SourceContext) -> String {
    format!("kurrentdb-position-{}", context.source.first_name())
}

/// Translates the checkpoint `text` of a KurrentDB subscriber. Returns the commit position that the last event up to it
/// has here, or 0.
pub(crate) async fn map_checkpoint(context: &SourceContext, text: &str) -> Result<u64, CaptureError> {
    let checkpoint =
        text.parse().ok().map(|commit| AllPosition { commit, prepare: commit }).or(AllPosition::parse(text));
    let checkpoint = checkpoint.ok_or_else(|| {
        CaptureError::new(format!("'{text}' is not a position")).remedy("Write 123 or 'C:123/P:120'.")
    })?;

    let last = serde_json::from_slice::<LastEvent>(&context.shard().source_progress(&context.source.name).body);
    if context.source.promotion != Promotion::Done && !last.is_ok_and(|last| checkpoint.commit <= last.position.commit)
    {
        return Err(CaptureError::new(format!("the source has not reached {checkpoint}"))
            .remedy("Try again later, or after the promotion."));
    }

    // A commit position is one more than the position of its event.
    Ok(first_from(context, Bound::Excluded(checkpoint)).await?.0)
}

/// The position after the last imported event that was before `from` upstream. Both stores have one order.
pub(crate) async fn first_from(context: &SourceContext, from: Bound<AllPosition>) -> Result<Position, CaptureError> {
    let mut low = Position(0);
    let mut high = context.store.end();
    while low < high {
        let middle = Position(low.0.midpoint(high.0));
        match first_imported(context, middle, high).await? {
            Some((here, there)) if !(from, Bound::Unbounded).contains(&there) => low = here.next(),
            _ => high = middle,
        }
    }
    Ok(low)
}

async fn first_imported(
    context: &SourceContext,
    mut from: Position,
    until: Position,
) -> Result<Option<(Position, AllPosition)>, CaptureError> {
    let header = position_header(context);
    let filter = Filter::default();
    let positions = |event: &Recorded| {
        let (_, value) = event.headers.iter().find(|(name, _)| *name == header)?;
        Some((event.position, AllPosition::parse(std::str::from_utf8(value.as_ref()?).ok()?)?))
    };

    loop {
        let page =
            context.store.read_all(AllFrom::Position(from), Direction::Forwards, &filter, PAGE_EVENTS, PAGE_EVENTS);
        let page =
            page.await.map_err(|error| CaptureError::new(format!("cannot read the imported events: {error}")))?;
        match (page.events.iter().find_map(positions), page.next) {
            (None, AllFrom::Position(next)) if next < until => from = next,
            (found, _) => return Ok(found),
        }
    }
}
