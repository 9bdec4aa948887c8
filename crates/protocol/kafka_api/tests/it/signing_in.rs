//! SASL, sessions that expire, and the limits before sign-in.

use std::time::Duration;

use daybook_auth::AccessOptions;
use daybook_kafka_api::Options;
use daybook_kafka_client::{Acks, PartitionBatch, SaslCredentials, SaslMechanism, Wire, WireError, WireOptions};
use daybook_types::{PartitionIndex, TopicId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use tokio::io::AsyncWriteExt;

use crate::harness::{Client, Node, batch, options, text};

/// Only the limit under test may close a connection.
async fn secured() -> Node {
    let node = Node::start(Options { sign_in_timeout: Duration::from_secs(3600), ..options() }).await;
    node.create_users().await;
    node
}

async fn connect(node: &Node, mechanism: SaslMechanism, user: &str, secret: &str) -> Result<Wire, WireError> {
    let sasl = Some(SaslCredentials::new(mechanism, user, secret));
    Wire::connect(&format!("127.0.0.1:{}", node.port), WireOptions { sasl, ..WireOptions::default() }).await
}

async fn is_served(client: &mut Client) -> bool {
    client.send(1, &MetadataRequest::default()).await;
    !client.is_closed().await
}

fn handshake(mechanism: &'static str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

#[tokio::test]
async fn a_wrong_password_and_an_unknown_user_get_the_same_answer() {
    let node = secured().await;
    for mechanism in [SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512] {
        connect(&node, mechanism, "alice", "alice-password").await.unwrap();
        let wrong = connect(&node, mechanism, "alice", "admin-password").await.unwrap_err();
        let unknown = connect(&node, mechanism, "mallory", "admin-password").await.unwrap_err();
        assert!(matches!(wrong, WireError::SignIn { .. }), "{wrong}");
        assert_eq!(wrong.to_string(), unknown.to_string());
    }
    node.stop().await;
}

#[tokio::test]
async fn a_token_limits_the_session_and_names_one_user() {
    let node = secured().await;
    let token = node.access.internal().create_token("alice", Duration::from_secs(600)).await.unwrap().token;
    connect(&node, SaslMechanism::OAuthBearer, "", &token).await.unwrap();
    connect(&node, SaslMechanism::OAuthBearer, "", &format!("{token}0")).await.unwrap_err();
    let message = |user| format!("n,a={user},\x01auth=Bearer {token}\x01\x01");
    let accepted = node.connect().await.authenticate("OAUTHBEARER", message("alice")).await;
    assert!((1..=600_000).contains(&accepted.session_lifetime_ms), "{accepted:?}");
    let refused = node.connect().await.authenticate("OAUTHBEARER", message("admin")).await;
    assert_eq!(refused.error_code, ResponseError::SaslAuthenticationFailed.code());
    node.stop().await;
}

#[tokio::test]
async fn after_handshake_version_0_messages_have_no_header() {
    let node = secured().await;
    for (message, is_right) in [("\0alice\0alice-password", true), ("\0alice\0x", false)] {
        let mut client = node.connect().await;
        assert_eq!(client.call(0, &handshake("PLAIN")).await.error_code, 0);
        client.stream.write_all(&[&[0, 0, 0, message.len() as u8], message.as_bytes()].concat()).await.unwrap();
        assert_eq!(client.receive_raw().await.is_some() && is_served(&mut client).await, is_right);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_step_out_of_order_closes_the_connection() {
    let node = secured().await;
    let mut client = node.connect().await;
    let offer = client.call(1, &handshake("GSSAPI")).await;
    assert_eq!((offer.error_code, offer.mechanisms.len()), (ResponseError::UnsupportedSaslMechanism.code(), 4));
    assert!(client.is_closed().await);

    let mut client = node.connect().await;
    assert_eq!(
        client.call(1, &SaslAuthenticateRequest::default()).await.error_code,
        ResponseError::IllegalSaslState.code()
    );
    assert!(client.is_closed().await);

    let mut client = node.connect().await;
    assert_eq!(client.authenticate("SCRAM-SHA-256", "n,,n=admin,r=nonce".into()).await.error_code, 0);
    assert!(!is_served(&mut client).await, "half of SCRAM");

    let mut client = node.sign_in("alice").await;
    assert_eq!(client.authenticate("PLAIN", "\0alice\0alice-password".into()).await.error_code, 0);
    assert_ne!(client.authenticate("PLAIN", "\0admin\0admin-password".into()).await.error_code, 0);
    assert!(client.is_closed().await, "a change of user");
    node.stop().await;
}

#[tokio::test]
async fn size_requests_and_time_are_limited_until_sign_in() {
    let node = secured().await;
    let mut client = node.connect().await;
    client.stream.write_all(&100_000_u32.to_be_bytes()).await.unwrap();
    assert!(client.is_closed().await);
    let mut admin = node.sign_in("admin").await;
    admin.create_topic("large", 1, &[]).await;
    assert_eq!(admin.produce("large", 0, batch(&[&vec![0; 100_000]])).await.error_code, 0);

    let mut client = node.connect().await;
    for _ in 0..8 {
        client.call(0, &ApiVersionsRequest::default()).await;
    }
    assert!(client.is_closed().await);

    let node = node.restart(Options { sign_in_timeout: Duration::from_millis(20), ..options() }).await;
    assert!(node.connect().await.is_closed().await);
    node.stop().await;
}

#[tokio::test]
async fn open_connections_follow_changes_of_users() {
    let node = Node::start(options()).await;
    let mut anonymous = node.connect().await;
    assert!(is_served(&mut anonymous).await);
    node.create_users().await;
    assert!(!is_served(&mut anonymous).await);
    let mut alice = node.sign_in("alice").await;
    assert!(is_served(&mut alice).await);
    node.access.internal().delete_user("alice").await.unwrap();
    assert!(!is_served(&mut alice).await);
    node.stop().await;
}

#[tokio::test]
async fn a_session_ends_unless_it_is_renewed() {
    let access = AccessOptions { session_max: Some(Duration::from_secs(4)), ..AccessOptions::default() };
    let node = Node::start_in(tempfile::tempdir().unwrap(), options(), access).await;
    node.create_users().await;
    let mut renewing = connect(&node, SaslMechanism::ScramSha256, "admin", "admin-password").await.unwrap();
    let mut expiring = node.sign_in("admin").await;
    let topic_id = TopicId(expiring.create_topic("t", 1, &[]).await);
    let records = batch(&[b"x"]);
    let batches = [PartitionBatch { topic: "t", topic_id, partition: PartitionIndex(0), records: &records }];
    // One request is always in flight, also during the renewal.
    renewing.send_produce(Acks::All, 1000, &batches).await.unwrap();
    let mut poll = tokio::time::interval(Duration::from_millis(100));
    for round in 0.. {
        let has_expired = !is_served(&mut expiring).await;
        renewing.send_produce(Acks::All, 1000, &batches).await.unwrap();
        let answer = renewing.receive().await.unwrap();
        assert_eq!(renewing.decode_produce(answer).unwrap()[0].base_offset.0, round);
        if has_expired {
            break;
        }
        assert!(round < 600, "the session did not expire");
        poll.tick().await;
    }
    renewing.receive().await.unwrap();
    node.stop().await;
}
