//! Divides the events of a Linked Data Event Stream (LDES) into a tree of pages.
//!
//! Clients and caches store the links to pages, so a page must keep its meaning when events are removed. Each page is
//! therefore a fixed range of *positions*, the numbers of events in the order of the whole store, such as `512-768`. A
//! leaf has 256 positions, and the other pages link to smaller ranges.
//!
//! A page is complete when the store has passed the end of its range, because a position is never assigned later. Every
//! page that can still change is reached from the root through such pages only, so a client can resume at the root.

use std::fmt;

use daybook_catalog::Topic;
use daybook_event_store::{AllFrom, Direction, EventStore, Filter, ReadError, Recorded};
use daybook_handle::{Located, Order, PositionGaps, ShardHandle};
use daybook_listen::route::{Problem, blocking};
use daybook_types::{Position, TopicId};

/// The positions of a page on each level below the root. Clients store the links, so these must not change.
const LEAF_POSITIONS: u64 = 1 << 8;
const BRANCH_POSITIONS: u64 = 1 << 16;
const TOP_POSITIONS: u64 = 1 << 24;
/// Positions that are read from the index at a time.
const LOOKUP_POSITIONS: usize = 4096;

#[derive(Clone, Copy)]
pub(crate) struct PageRange {
    pub from: Position,
    pub to: Position,
}

pub(crate) struct PageContent {
    pub events: Vec<Recorded>,
    pub links: Vec<PageRange>,
    pub is_complete: bool,
}

impl PageRange {
    /// Parses a page name such as `512-768`. Returns `None` for a range that no link can contain.
    pub fn parse(text: &str) -> Option<Self> {
        let (from, to) = text.split_once('-')?;
        let range = Self { from: Position(from.parse().ok()?), to: Position(to.parse().ok()?) };

        let alignment = match range.to.0.checked_sub(range.from.0)? {
            1..=LEAF_POSITIONS => LEAF_POSITIONS,
            width @ (BRANCH_POSITIONS | TOP_POSITIONS) => width,
            _ => return None,
        };
        (range.to.0.is_multiple_of(alignment) && range.to_string() == text).then_some(range)
    }

    pub fn below_root(store: &EventStore) -> Vec<Self> {
        Self { from: Position(0), to: store.end() }.split(TOP_POSITIONS, &store.shard().streams().gaps())
    }

    pub async fn read(self, store: &EventStore, topic: &Topic) -> Result<PageContent, Problem> {
        // Read first: a page must not appear complete because of events that have arrived during the read.
        let end = store.end();
        let assigned = Self { to: self.to.min(end), ..self };
        let mut content = PageContent { events: Vec::new(), links: Vec::new(), is_complete: self.to <= end };

        match self.to.0 - self.from.0 {
            TOP_POSITIONS => content.links = assigned.split(BRANCH_POSITIONS, &store.shard().streams().gaps()),
            BRANCH_POSITIONS => {
                let shard = store.shard().clone();
                let topic = topic.id;
                content.links = blocking(move || assigned.leaves_with_events(&shard, topic)).await??;
            }
            width => {
                let filter = Filter { category: Some(topic.name.to_string()), ..Filter::default() };
                let from = AllFrom::Position(self.from);
                let max = width as usize;
                let page = store.read_all(from, Direction::Forwards, &filter, max, max).await?;

                // A *standalone* stream, whose name has no hyphen between a category and an id, can match the filter.
                // But it is stored in another topic with other configs, so its events are not published.
                content.events = page.events;
                content.events.retain(|event| event.partition.topic == topic.id && event.position < self.to);

                // Large events end a read early. The rest of the range then becomes a smaller page, to which this one
                // links.
                if let AllFrom::Position(next) = page.next
                    && next < assigned.to
                {
                    content.links.push(Self { from: next, ..self });
                }
            }
        }
        Ok(content)
    }

    /// Divides this range into aligned parts of `width` positions. The last part can extend beyond this range. A part
    /// is omitted if it lies completely in `gaps`, the positions that the store has skipped and never given to an
    /// event.
    fn split(self, width: u64, gaps: &PositionGaps) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut next = gaps.first_from(self.from);
        while next < self.to {
            let part = Self::around(next, width);
            next = gaps.first_from(part.to);
            parts.push(part);
        }
        parts
    }

    fn around(position: Position, width: u64) -> Self {
        let from = position.0 - position.0 % width;
        Self { from: Position(from), to: Position(from + width) }
    }

    /// Omits the leaves that have only events of other topics, or events that retention has removed. Reads no records.
    fn leaves_with_events(self, shard: &ShardHandle, topic: TopicId) -> Result<Vec<Self>, ReadError> {
        let is_retained = |event: &Located| {
            event
                .partition_id()
                .and_then(|id| shard.partition(id))
                .is_some_and(|ends| event.offset >= ends.start_offset)
        };

        let mut leaves = Vec::<Self>::new();
        let mut next = self.from;
        while next < self.to {
            let located = shard.streams().located(next, Order::Ascending, LOOKUP_POSITIONS)?;
            next = located.last().map_or(self.to, |last| last.position.next());

            for event in located.iter().filter(|event| event.topic == Some(topic) && event.position < self.to) {
                if leaves.last().is_none_or(|leaf| leaf.to <= event.position) && is_retained(event) {
                    leaves.push(Self::around(event.position, LEAF_POSITIONS));
                }
            }
        }
        Ok(leaves)
    }
}

impl fmt::Display for PageRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.from.0, self.to.0)
    }
}
