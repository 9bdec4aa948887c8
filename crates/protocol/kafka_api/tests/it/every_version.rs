//! Every request in every version gets an answer of that version.

use daybook_kafka_api::TABLE;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use tokio::io::AsyncWriteExt;

use crate::harness::{Client, Node, options};
use crate::requests;

#[tokio::test(flavor = "multi_thread")]
async fn every_api_answers_in_every_version() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic(requests::TOPIC, 4, &[]).await;
    let mut number = 1000;
    // SASL requests change the state of the connection; see `signing_in.rs`.
    for row in TABLE.iter().filter(|row| !row.name.starts_with("sasl_")) {
        for version in row.first_version..=row.last_version {
            number += 1;
            let api = ApiKey::try_from(row.key()).expect("the library knows its keys");
            client.stream.write_all(&requests::frame(api, version, number)).await.expect("the server reads");
            check_answer(&mut client, api, version, number).await;
        }
    }
    node.stop().await;
}

async fn check_answer(client: &mut Client, api: ApiKey, version: i16, number: i32) {
    macro_rules! check {
        ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident, $rule:expr;)*) => {
            match api {
                $(ApiKey::$api => receive::<$request>(client, api, version, number).await,)*
                other => panic!("{other:?} is not in the table"),
            }
        };
    }
    crate::kafka_apis!(check);
}

async fn receive<R: Request>(client: &mut Client, api: ApiKey, version: i16, number: i32) {
    let answer = client.receive_raw().await;
    let mut answer = answer.unwrap_or_else(|| panic!("{api:?} {version} got no answer"));
    let header_version = <R::Response as HeaderVersion>::header_version(version);
    let header = ResponseHeader::decode(&mut answer, header_version).expect("a header");
    assert_eq!(header.correlation_id, number, "{api:?} {version}");
    let decoded = R::Response::decode(&mut answer, version);
    assert!(
        decoded.is_ok() && answer.is_empty(),
        "{api:?} {version}: {:?}, {} bytes left",
        decoded.err(),
        answer.len()
    );
}
