//! Tests event streams whose name is only a UUID. The part before their first hyphen is not a category, so they must
//! share one topic instead of each creating its own.

use daybook::Daybook;
use uuid::Uuid;

use crate::{append, data_of};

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
