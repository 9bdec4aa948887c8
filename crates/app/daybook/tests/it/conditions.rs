//! Conditions on a type and a tag that are both frequent but rarely occur together.

use daybook::{Append, AppendError, Condition, Daybook, NewEvent, Query, QueryItem};
use daybook_types::Position;

fn event(event_type: &str, tag: &str) -> NewEvent {
    NewEvent { event_type: event_type.into(), tags: vec![tag.into()], ..NewEvent::default() }
}

/// Appends an invoice for tenant `a` unless there is one. The query repeats its item `items` times.
fn first_invoice(id: &str, items: usize) -> Append {
    let item = QueryItem { types: vec!["invoiced".into()], tags: vec!["a".into()] };
    let condition = Some(Condition { unless: Query { items: vec![item; items] }, after: None });
    Append { events: vec![NewEvent { id: id.into(), ..event("invoiced", "a") }], condition, ..Append::default() }
}

#[tokio::test]
async fn old_events_are_searched_before_apply_with_the_same_result() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    let store = daybook.store();
    let others = || {
        let events = (0..5000).flat_map(|_| [event("invoiced", "b"), event("visited", "a")]).collect();
        store.append(Append { events, ..Append::default() })
    };
    others().await.unwrap();
    let overtaken = store.command(first_invoice("overtaken", 1)).await.unwrap();
    assert_eq!(overtaken.condition.as_ref().unwrap().after, Some(Position(9999)));

    let position = store.append(first_invoice("first", 1)).await.unwrap().last_position.unwrap();
    assert!(store.shard().propose(overtaken).await.unwrap().is_err());
    others().await.unwrap();
    assert_eq!(store.append(first_invoice("second", 1)).await, Err(AppendError::ConditionFailed { position }));
    let retry = store.append(first_invoice("first", 1)).await.unwrap();
    assert_eq!((retry.repeated, retry.last_position), (true, Some(position)));
    let refused = store.append(first_invoice("large", 3000)).await;
    assert_eq!(refused, Err(AppendError::ConditionTooLarge { terms: 6000, terms_max: 4096 }));
    daybook.close().await;
}
