//! Finds the events that match a query such as "type `SeatBooked` with the tags `show:7` and `seat:12`". Apply uses
//! this to check the condition of an append, and readers to list such events. The index has a sorted list of positions
//! for each type and tag, and this file intersects those lists.
//!
//! A term is a 64-bit hash of a type or tag. A hash collision can cause an unnecessary refusal of a conditional append,
//! which is allowed and very unlikely. Reads check the event itself.
//!
//! A *position* is the number of an event in the order of all events. A query has *items*. An event matches an item if
//! it has all its tags and, if the item has types, one of them. It matches the query if it matches any item.
//!
//! `StreamIndex` (`index.rs`) is the index of all event streams, as readers share it. Its `end` is the position of the
//! next event, and `gaps` has the positions that a restore has skipped. `term_positions` returns the next part of the
//! list of one term.

use daybook_command::{AppendCondition, TermQuery};
use daybook_kv::KvError;
use daybook_types::{Position, TopicId};

use crate::event_stream::index::StreamIndex;
use crate::event_stream::lookup::Order;
use crate::event_stream::term::IndexTerm;

/// Positions looked up at a time.
const BLOCK: usize = 256;

impl StreamIndex {
    /// The last event that matches the condition, if there is one.
    pub fn last_match(&self, condition: &AppendCondition) -> Result<Option<Position>, KvError> {
        let end = *self.end.borrow();
        let least = condition.after.map_or(Position(0), |after| Position(after.0.saturating_add(1)));
        let Some(last) = self.gaps.read().last_before(end).filter(|last| *last >= least) else { return Ok(None) };
        if condition.items.is_empty() {
            return Ok(Some(last));
        }
        let mut found: Option<Position> = None;
        for item in &condition.items {
            let mut matches = Matches { least, ..Matches::new(self, item, last, Order::Descending) };
            found = found.max(matches.next()?);
        }
        Ok(found)
    }

    /// Positions of events that match one of `items`: from `from` on, ascending; or from it down, descending; at most `limit`.
    pub fn matches(
        &self,
        items: &[TermQuery],
        from: Position,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Position>, KvError> {
        let mut sources: Vec<Matches<'_>> = items.iter().map(|item| Matches::new(self, item, from, order)).collect();
        let mut heads = Vec::with_capacity(sources.len());
        for source in &mut sources {
            heads.push(source.next()?);
        }
        let mut found = Vec::new();
        while found.len() < limit {
            let best = match order {
                Order::Ascending => heads.iter().flatten().min(),
                Order::Descending => heads.iter().flatten().max(),
            };
            let Some(best) = best.copied() else { break };
            found.push(best);
            for (head, source) in heads.iter_mut().zip(&mut sources) {
                if *head == Some(best) {
                    *head = source.next()?;
                }
            }
        }
        Ok(found)
    }

    /// The position of the nearest event of one of `topics`: from `from` on, ascending; or from it down, descending.
    pub fn nearest_in(&self, topics: &[TopicId], from: Position, order: Order) -> Result<Option<Position>, KvError> {
        let mut found = Vec::new();
        for topic in topics {
            let Some(number) = self.topics.read().get(*topic).map(|topic| topic.number) else { continue };
            found.extend(self.term_positions(IndexTerm::of_topic(number).0, from, order, 1)?);
        }
        Ok(match order {
            Order::Ascending => found.into_iter().min(),
            Order::Descending => found.into_iter().max(),
        })
    }

    /// Finds an event without a stream by the hash of its id.
    pub fn position_of_id(&self, id: u64) -> Result<Option<Position>, KvError> {
        let end = *self.end.borrow();
        Ok(self.term_positions(IndexTerm::of_id(id).0, end, Order::Descending, 1)?.first().copied())
    }
}

/// Positions of one term, one after the other.
struct Cursor<'a> {
    index: &'a StreamIndex,
    term: IndexTerm,
    order: Order,
    block: std::vec::IntoIter<Position>,
    /// Where the next block begins; `None`: there is none.
    next: Option<Position>,
    head: Option<Position>,
}

impl<'a> Cursor<'a> {
    fn new(index: &'a StreamIndex, term: IndexTerm, from: Position, order: Order) -> Self {
        Self { index, term, order, block: Vec::new().into_iter(), next: Some(from), head: None }
    }

    fn step(&mut self) -> Result<(), KvError> {
        loop {
            if let Some(position) = self.block.next() {
                self.head = Some(position);
                return Ok(());
            }
            let Some(next) = self.next else {
                self.head = None;
                return Ok(());
            };
            let block = self.index.term_positions(self.term.0, next, self.order, BLOCK)?;
            self.next = block.last().and_then(|last| self.after(*last));
            self.block = block.into_iter();
        }
    }

    fn after(&self, position: Position) -> Option<Position> {
        match self.order {
            Order::Ascending => Some(position.next()),
            Order::Descending => position.0.checked_sub(1).map(Position),
        }
    }

    /// Goes to the first position at `to` or after it in this order.
    fn seek(&mut self, to: Position) -> Result<Option<Position>, KvError> {
        let order = self.order;
        let is_before = |position: Position| match order {
            Order::Ascending => position < to,
            Order::Descending => position > to,
        };
        if self.head.is_some_and(|head| !is_before(head)) {
            return Ok(self.head);
        }
        // If the rest of the block is before the target, query the index again.
        if self.block.as_slice().last().is_none_or(|last| is_before(*last)) {
            self.block = Vec::new().into_iter();
            self.next = self.next.map(|next| if is_before(next) { to } else { next });
        }
        self.step()?;
        while self.head.is_some_and(is_before) {
            self.step()?;
        }
        Ok(self.head)
    }
}

/// Positions of the events that match one item.
struct Matches<'a> {
    tags: Vec<Cursor<'a>>,
    types: Vec<Cursor<'a>>,
    order: Order,
    /// Where the search continues; `None` if it has finished.
    at: Option<Position>,
    /// A descending search ends below this position, so that its cost does not depend on older events.
    least: Position,
    /// For an item that matches everything.
    end: Position,
}

impl<'a> Matches<'a> {
    fn new(index: &'a StreamIndex, item: &TermQuery, from: Position, order: Order) -> Self {
        let end = *index.end.borrow();
        let at = match order {
            Order::Ascending => Some(from),
            Order::Descending => end.0.checked_sub(1).map(|last| from.min(Position(last))),
        };
        let cursor = |term| Cursor::new(index, term, at.unwrap_or_default(), order);
        Self {
            tags: item.tags.iter().map(|tag| cursor(IndexTerm::of_tag(tag))).collect(),
            types: item.types.iter().map(|name| cursor(IndexTerm::of_type(name))).collect(),
            order,
            at,
            least: Position(0),
            end,
        }
    }

    fn next(&mut self) -> Result<Option<Position>, KvError> {
        loop {
            let Some(mut at) = self.at else { return Ok(None) };
            // Each cursor moves `at` forward to its own next position. If none has moved it, or all tags agree on the
            // final one, that event matches. Otherwise the search repeats from there.
            let begin = at;
            for cursor in &mut self.tags {
                let Some(found) = cursor.seek(at)? else { return Ok(self.over()) };
                at = found;
            }
            if !self.types.is_empty() {
                let mut nearest: Option<Position> = None;
                for cursor in &mut self.types {
                    let found = cursor.seek(at)?;
                    nearest = match (nearest, found, self.order) {
                        (Some(a), Some(b), Order::Ascending) => Some(a.min(b)),
                        (Some(a), Some(b), Order::Descending) => Some(a.max(b)),
                        (a, b, _) => a.or(b),
                    };
                }
                let Some(nearest) = nearest else { return Ok(self.over()) };
                at = nearest;
            }
            if at < self.least || at >= self.end {
                return Ok(self.over());
            }
            if at == begin || self.agrees(at)? {
                self.at = match self.order {
                    Order::Ascending => Some(at.next()),
                    Order::Descending => at.0.checked_sub(1).map(Position),
                };
                return Ok(Some(at));
            }
            self.at = Some(at);
        }
    }

    /// Whether the event at `at` has every tag.
    fn agrees(&mut self, at: Position) -> Result<bool, KvError> {
        for cursor in &mut self.tags {
            if cursor.seek(at)? != Some(at) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn over(&mut self) -> Option<Position> {
        self.at = None;
        None
    }
}
