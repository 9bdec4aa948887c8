//! Streams whose name has no `-` between a category and an id.

use daybook::{AllFrom, Daybook, Direction, Filter};
use daybook_command::{AlterTopicConfigs, CreatePartitions};

use crate::{append, data_of};

const CART: &str = "cart_4f48e5cb-b652-435c-998e-6e4c11a1d6a8";

/// The numbers of streams and events.
async fn size_of_category(daybook: &Daybook, category: &str) -> (usize, usize) {
    let filter = Filter { category: Some(category.to_owned()), ..Filter::default() };
    let page = daybook.read_all(AllFrom::Start, Direction::Forwards, &filter, 100).await.unwrap();
    (daybook.store().list_streams(Some(category), None, 100).await.unwrap().len(), page.events.len())
}

#[tokio::test]
async fn they_share_one_topic_and_keep_their_categories() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    for name in [CART, "Account17", "Account18"] {
        append(&daybook, name, name).await;
        assert_eq!(data_of(&daybook, name).await, [name]);
    }

    assert_eq!(daybook.store().categories(), ["_standalone"]);
    for (category, count) in [("_standalone", 3), ("cart_4f48e5cb", 1), ("Account17", 1), ("Account1", 0)] {
        assert_eq!(size_of_category(&daybook, category).await, (count, count), "{category}");
    }
    daybook.close().await;
}

#[tokio::test]
async fn a_later_topic_of_the_category_does_not_move_a_stream() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    append(&daybook, "Account17", "first").await;
    append(&daybook, "Account17-snapshot", "other").await;

    let shard = daybook.store().shard();
    let id = shard.catalog().topic("Account17").unwrap().id;
    shard.propose(AlterTopicConfigs { id, changes: vec![] }).await.unwrap().unwrap();
    shard.propose(CreatePartitions { id, total: 2 }).await.unwrap().unwrap();
    daybook.close().await;

    let daybook = Daybook::open(directory.path()).await.unwrap();
    append(&daybook, "Account17", "second").await;
    assert_eq!(data_of(&daybook, "Account17").await, ["first", "second"]);
    assert_eq!(size_of_category(&daybook, "Account17").await, (2, 3));
    daybook.close().await;
}
