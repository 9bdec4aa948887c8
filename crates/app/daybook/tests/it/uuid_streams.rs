//! Streams whose name is only a UUID.

use daybook::{Daybook, Expected, StreamVersion};
use daybook_types::TopicName;
use uuid::Uuid;

use crate::{append, data_of, one};

#[tokio::test]
async fn they_share_one_topic() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    let id = Uuid::from_u128(0xabcd << 112);
    for name in [id.to_string(), id.to_string().to_uppercase(), id.simple().to_string(), format!("order-{id}")] {
        append(&daybook, &name, &name).await;
        assert_eq!(data_of(&daybook, &name).await, [name]);
    }
    assert_eq!(daybook.store().categories(), ["_streams", "order"]);
    assert_eq!(daybook.store().list_streams(Some("_streams"), None, 10).await.unwrap().len(), 3);
    daybook.close().await;
}

#[tokio::test]
async fn a_stream_of_an_earlier_release_stays_in_its_topic() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = Daybook::open(directory.path()).await.unwrap();
    let (old, new) = ("1b4e28ba-2fa1-41d2-883f-0016d3cca427", "1b4e28ba-0000-41d2-883f-0016d3cca427");
    let (store, shard) = (daybook.store(), daybook.store().shard());
    let topic =
        shard.ensure_topic(&TopicName::new("1b4e28ba").unwrap(), 1, &[("daybook.streams", "true")]).await.unwrap().id;
    let mut command = store.command(one(old, Expected::NoStream, "first")).await.unwrap();
    (command.streams[0].topic, command.batches[0].partition.topic) = (topic, topic);
    shard.propose(command).await.unwrap().unwrap();

    daybook.append(one(old, Expected::Exact(StreamVersion(0)), "second")).await.unwrap();
    append(&daybook, new, "other").await;
    assert_eq!(data_of(&daybook, old).await, ["first", "second"]);
    for (category, name) in [("1b4e28ba", old), ("_streams", new)] {
        let listed = store.list_streams(Some(category), None, 10).await.unwrap();
        assert_eq!(listed.iter().map(|info| info.name.as_str()).collect::<Vec<_>>(), [name]);
    }
    daybook.close().await;
}
