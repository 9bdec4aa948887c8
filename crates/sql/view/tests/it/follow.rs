//! Tests subscriptions to views. A subscriber must get each change exactly once, also after a restart, and a slow one
//! must never block the view.

use std::collections::BTreeMap;

use daybook_types::Lsn;
use daybook_view::{Subscription, SubscriptionError, SubscriptionEvent};
use tokio::time::timeout;

use crate::batch::{texts, texts_of};
use crate::harness::{Node, ORDERS, SPEND, TEST_TIMEOUT, options, order};

/// A view reconstructed from its changes.
#[derive(Default)]
struct Seen {
    rows: BTreeMap<String, i64>,
    steps: Vec<Lsn>,
}

impl Seen {
    fn of(rows: Vec<String>) -> Self {
        let mut seen = Self::default();
        rows.into_iter().for_each(|row| *seen.rows.entry(row).or_default() += 1);
        seen
    }

    /// Applies changes until progress reaches `lsn`.
    async fn follow(&mut self, subscription: &mut Subscription, lsn: Lsn) {
        loop {
            match timeout(TEST_TIMEOUT, subscription.next()).await.unwrap().unwrap() {
                SubscriptionEvent::Change(change) => {
                    self.steps.push(change.lsn);
                    for (row, weight) in texts_of(&change.batch.rows).into_iter().zip(&change.batch.weights) {
                        *self.rows.entry(row).or_default() += weight;
                    }
                }
                SubscriptionEvent::Progress(reached) if reached >= lsn => return,
                SubscriptionEvent::Progress(_) => {}
            }
        }
    }

    fn rows(&self) -> Vec<String> {
        assert!(self.rows.values().all(|count| *count >= 0), "{:?}", self.rows);
        self.rows.iter().flat_map(|(row, count)| std::iter::repeat_n(row.clone(), *count as usize)).collect()
    }
}

async fn node() -> Node {
    let node = Node::start(options()).await;
    node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn from_a_snapshot_and_from_an_lsn() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    let view = node.views.view("spend").unwrap();
    view.wait(first, TEST_TIMEOUT).await.unwrap();
    let (snapshot, mut subscription) = view.snapshot_and_subscribe().unwrap();
    let rows: Vec<_> = snapshot.map(Result::unwrap).collect();
    let mut seen = Seen::of(texts(&rows));
    let mut steps = Vec::new();
    for amount in 2..=5 {
        steps.push(node.append(orders, 0, &[("2", Some(&order("bob", amount)))]).await);
    }
    // This changes no row, so only progress is reported.
    let last = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    seen.follow(&mut subscription, last).await;
    assert_eq!(seen.steps, steps);
    assert_eq!(seen.rows(), node.rows("spend").await);
    // A new subscription resumes from an earlier LSN.
    let mut later = Seen::of(node.batch("spend", steps[1]).await);
    later.follow(&mut view.subscribe(steps[1]), last).await;
    assert_eq!(later.steps, steps[2..]);
    assert_eq!(later.rows(), node.rows("spend").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_resumes_after_a_restart() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let mut steps = Vec::new();
    for amount in 1..=3 {
        steps.push(node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await);
    }
    node.rows("spend").await;
    let expected = node.batch("spend", steps[0]).await;
    let node = node.without_views(options(), async |_| {}).await;
    steps.push(node.append(orders, 0, &[("1", Some(&order("ada", 4)))]).await);
    let mut seen = Seen::of(expected);
    let view = node.views.view("spend").unwrap();
    seen.follow(&mut view.subscribe(steps[0]), steps[3]).await;
    assert_eq!(seen.steps, steps[1..]);
    assert_eq!(seen.rows(), ["ada|1|4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_subscriber_gets_an_lsn_to_resume_from() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(&SPEND.replace(" AS SELECT", " WITH (retain = '2 changes') AS SELECT")).await;
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    view.wait(first, TEST_TIMEOUT).await.unwrap();
    let mut slow = view.subscribe(first);
    let mut lsns = Vec::new();
    for amount in 2..=5 {
        lsns.push(node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await);
    }
    view.wait(lsns[3], TEST_TIMEOUT).await.unwrap();
    let error = timeout(TEST_TIMEOUT, slow.next()).await.unwrap().unwrap_err();
    assert_eq!(error, SubscriptionError::FellBehind { view: "spend".into(), at: first, resume: lsns[1] });
    let mut seen = Seen::of(node.batch("spend", lsns[1]).await);
    seen.follow(&mut view.subscribe(lsns[1]), lsns[3]).await;
    assert_eq!(seen.rows(), ["ada|1|5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_view_is_followed_and_removed() {
    let node = node().await;
    let orders = node.topic_id("orders");
    let first = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    let view = node.views.temporary("SELECT customer, total * 2 AS twice FROM spend WHERE total > 1", false).unwrap();
    view.wait(first, TEST_TIMEOUT).await.unwrap();
    let (snapshot, mut subscription) = view.snapshot_and_subscribe().unwrap();
    let rows: Vec<_> = snapshot.map(Result::unwrap).collect();
    assert_eq!(texts(&rows), [""; 0]);
    let second = node.append(orders, 0, &[("1", Some(&order("ada", 2)))]).await;
    let mut seen = Seen::default();
    seen.follow(&mut subscription, second).await;
    assert_eq!(seen.rows(), ["ada|4"]);
    drop(view);
    assert!(matches!(timeout(TEST_TIMEOUT, subscription.next()).await.unwrap(), Err(SubscriptionError::View(_))));
}
