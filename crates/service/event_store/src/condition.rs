//! Keeps the condition of an append from delaying all other writers.
//!
//! A condition says "fail if an event with these types and tags exists after position P". Apply must check it, but
//! searching millions of old events there would stop the log. So this file searches the existing events first, on
//! another thread. If none matches up to position 900,000, the command gets the same condition with P = 900,000.
//!
//! The types and tags at a position never change. A range without a match therefore never gets one, and the condition
//! can start after it. Apply still makes the decision.
//!
//! `EventStore` (`store.rs`) calls `narrow` before it proposes an append. A *position* is the number of an event among
//! all events, and `end` is that of the next one. `shard.streams()` is the index, which lists the positions for each
//! type and each tag, called *terms*. An event matches a condition if it matches any of its `items`. An item with a tag
//! and a further term needs the intersection of such lists.

use daybook_command::{AppendCondition, TermQuery};
use daybook_types::Position;

use crate::append::AppendError;
use crate::store::EventStore;

/// Types and tags in one condition. Apply looks up each of them in the index.
const TERMS_MAX: usize = 4096;
/// Index entries that are left for apply to compare, not counting those of appends that are already in flight.
const APPLY_STEPS_MAX: u64 = 16_384;
/// Each round searches the events that were appended during the previous one.
const ROUNDS_MAX: usize = 8;

impl EventStore {
    /// Replaces `condition` with one that has the same result and is cheap to apply. Returns the position of a matching
    /// event if the search found one.
    pub(crate) async fn narrow(&self, condition: &mut AppendCondition) -> Result<Option<Position>, AppendError> {
        let terms = condition.items.iter().map(|item| term_count(item).max(1)).sum();
        if terms > TERMS_MAX {
            return Err(AppendError::ConditionTooLarge { terms, terms_max: TERMS_MAX });
        }
        for _ in 0..ROUNDS_MAX {
            let end = self.end();
            if steps_max(condition, end) <= APPLY_STEPS_MAX {
                break;
            }
            let shard = self.shard.clone();
            let asked = condition.clone();
            match tokio::task::spawn_blocking(move || shard.streams().last_match(&asked)).await {
                Ok(Ok(None)) => condition.after = end.0.checked_sub(1).map(Position),
                Ok(Ok(Some(position))) => {
                    // The condition has failed, but the append may be a retry, which apply must recognize. So it is
                    // still proposed, with an empty condition that any event matches and that needs no search.
                    *condition = AppendCondition { items: Vec::new(), after: None };
                    return Ok(Some(position));
                }
                // Apply repeats the search and reports the damage.
                Ok(Err(_)) | Err(_) => break,
            }
        }
        Ok(None)
    }
}

/// The most index entries that a search up to `end` compares. Only an intersection needs more than one per term.
fn steps_max(condition: &AppendCondition, end: Position) -> u64 {
    let events = end.0.saturating_sub(condition.after.map_or(0, |after| after.0.saturating_add(1)));
    let intersections = condition.items.iter().filter(|item| !item.tags.is_empty() && term_count(item) > 1);
    events.saturating_mul(intersections.map(term_count).sum::<usize>() as u64)
}

fn term_count(item: &TermQuery) -> usize {
    item.types.len() + item.tags.len()
}
