//! Tests a view that was built from incomplete input while the member with the complete state was down. When that
//! member returns, the view must copy its state, and end the subscriptions that have seen the wrong rows.

use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{MemberInfo, PutMember, TrimPartition};
use daybook_handle::MemberReport;
use daybook_types::{NodeId, Offset, RulesVersion};
use daybook_view::{OtherMembers, ViewOptions};
use tokio::sync::mpsc;

use crate::batch::texts;
use crate::harness::{CLICKS, Node, TEST_TIMEOUT, id, options, reset_to_first_build};

const OTHER: NodeId = NodeId(9);

#[derive(Debug)]
struct Dumped(Vec<Result<Bytes, String>>);

impl OtherMembers for Dumped {
    fn fetch(&self, _: NodeId, _: String) -> mpsc::Receiver<Result<Bytes, String>> {
        let (sender, receiver) = mpsc::channel(self.0.len() + 1);
        self.0.iter().cloned().chain([Ok(Bytes::new())]).for_each(|page| sender.try_send(page).unwrap());
        receiver
    }
}

async fn wait_for_count(node: &Node, count: &str) {
    let view = node.views.view("seen").unwrap();
    let has_count = || view.snapshot(view.latest()).is_ok_and(|rows| texts(&rows) == [count]);
    let mut changes = view.lsn();
    while !has_count() {
        tokio::time::timeout(TEST_TIMEOUT, changes.changed()).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_view_is_corrected_and_its_subscriptions_end() {
    let node = Node::start(options()).await;
    for member in [node.shard.node(), OTHER] {
        let version = String::new();
        let rules_max = RulesVersion::LATEST;
        node.propose(
            PutMember(MemberInfo {
                node: member,
                incarnation: 0,
                listeners: None,
                profile: Default::default(),
                rack: None,
                version,
                rules_max,
            })
            .into(),
        )
        .await;
    }
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    node.append(clicks, 0, &[("", Some("{}")); 3]).await;
    node.view("CREATE MATERIALIZED VIEW seen AS SELECT count(*) AS n FROM clicks").await;
    let other: Arc<dyn OtherMembers> = Arc::new(Dumped(node.views.dump(None).await.unwrap().collect()));
    let report =
        MemberReport { views: node.views.locator().reports().into_iter().collect(), ..MemberReport::default() };

    node.shard.set_member_reports([(OTHER, report.clone())].into());
    node.propose(TrimPartition { partition: id(clicks, 0), to: Some(Offset(2)) }.into()).await;
    let options = ViewOptions { other_members: Some(other), ..options() };
    let dir = node.views_dir().join(report.views.keys().next().unwrap());
    let node = node.without_views(options, async |_| reset_to_first_build(&dir)).await;
    wait_for_count(&node, "1").await;
    let (_, mut subscription) = node.views.view("seen").unwrap().snapshot_and_subscribe().unwrap();

    node.shard.set_member_reports([(OTHER, MemberReport { in_sync: true, ..report })].into());
    wait_for_count(&node, "3").await;
    assert_eq!(node.rows("seen").await, ["3"]);
    assert!(subscription.next().await.is_err());
}
