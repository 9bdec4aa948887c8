//! The handshake and the framing, over sockets.

use std::sync::Arc;

use bytes::Bytes;
use daybook_listen::{Limits, Listener, ServerTls, Task, TlsOptions, Transport, write_dev_certificates};
use daybook_shard::{Member, MemberId};
use daybook_types::{NodeId, ShardId};

use crate::peer::listener::Acceptor;
use crate::peer::wire::{Challenge, Change, Empty, Hello, Registration, Request, change, request};
use crate::peer::{Credentials, Host, Incoming, Network, PeerError, PeerStream, Secret};

const REMOVED: u32 = 9;

struct Echo;

impl Host for Echo {
    fn has_users(&self) -> bool {
        false
    }

    fn is_removed(&self, member: MemberId) -> bool {
        member.node.0 == REMOVED
    }

    fn serve(self: Arc<Self>, Incoming { mut stream, .. }: Incoming) -> Task {
        Box::pin(async move {
            while let Ok(message) = stream.receive_bytes().await {
                stream.send_parts(vec![message]).await.unwrap();
            }
        })
    }
}

fn credentials(node: Option<u32>, cluster_id: &str, secret: Option<&str>) -> Credentials {
    let member = node.map(|node| Member { id: MemberId { node: NodeId(node), incarnation: 1 }, address: "a:1".into() });
    Credentials {
        member,
        cluster_id: cluster_id.to_owned(),
        secret: secret.map(|text| Secret(text.to_owned())),
        process: 1,
        ..Credentials::default()
    }
}

async fn listen(allows_open_join: bool) -> String {
    listen_with(allows_open_join, None).await
}

async fn listen_with(allows_open_join: bool, tls: Option<ServerTls>) -> String {
    listen_as(credentials(Some(1), "ours", Some("right")), allows_open_join, tls).await
}

async fn listen_as(own: Credentials, allows_open_join: bool, tls: Option<ServerTls>) -> String {
    let limits = Limits { connections_max: 100, shutdown_grace: std::time::Duration::ZERO };
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), limits).await.unwrap();
    let listener = listener.with_transport(Transport { tls, ..Transport::default() });
    let address = listener.local_addr().to_string();
    let network = Network::new(own, ShardId(0), tokio::runtime::Handle::current());
    let acceptor = Acceptor { network, host: Arc::new(Echo), allows_open_join, admitted: Arc::default() };
    tokio::spawn(async move { listener.accept_until(&acceptor, std::future::pending()).await });
    address
}

async fn echo(address: &str, caller: &Credentials, kind: request::Kind, parts: Vec<Bytes>) -> Result<Bytes, PeerError> {
    let mut stream = caller.connect(address, &Request { shard: 0, kind: Some(kind) }).await?;
    stream.send_parts(parts).await?;
    stream.receive_bytes().await
}

#[tokio::test]
async fn only_a_join_on_loopback_needs_no_secret() {
    let join = request::Kind::Change(Change { kind: Some(change::Kind::Join(Registration::default())) });
    for allows_open_join in [true, false] {
        let address = listen(allows_open_join).await;
        for (caller, expected) in [
            (credentials(Some(2), "ours", Some("right")), None),
            (credentials(Some(2), "ours", Some("wrong")), Some(PeerError::WrongSecret)),
            (credentials(Some(2), "ours", None), Some(PeerError::WrongSecret)),
            (credentials(Some(2), "theirs", Some("right")), Some(PeerError::OtherCluster)),
            (credentials(Some(REMOVED), "ours", Some("right")), Some(PeerError::Removed)),
            (credentials(None, "", Some("right")), None),
            (credentials(None, "", Some("wrong")), Some(PeerError::WrongSecret)),
            (credentials(None, "", None), (!allows_open_join).then_some(PeerError::WrongSecret)),
        ] {
            assert_eq!(echo(&address, &caller, join.clone(), Vec::new()).await.err(), expected, "{caller:?}");
        }
        assert!(echo(&address, &Credentials::default(), request::Kind::Snapshot(Empty {}), Vec::new()).await.is_err());
    }
}

#[tokio::test]
async fn two_members_connect_if_they_have_any_secret_in_common() {
    let with = |node, (secret, previous): (&str, Option<&str>)| Credentials {
        previous_secret: previous.map(|text| Secret(text.to_owned())),
        ..credentials(Some(node), "ours", Some(secret))
    };
    let [old, both, new] = [("old", None), ("new", Some("old")), ("new", None)];

    for (one, other, connects) in [(old, both, true), (both, both, true), (both, new, true), (old, new, false)] {
        for (caller, listener) in [(one, other), (other, one)] {
            let address = listen_as(with(1, listener), false, None).await;
            let echoed = echo(&address, &with(2, caller), request::Kind::Describe(Empty {}), Vec::new()).await;
            assert_eq!(echoed.err(), (!connects).then_some(PeerError::WrongSecret), "{caller:?} to {listener:?}");
        }
    }
}

#[tokio::test]
async fn a_request_of_a_later_release_is_refused_as_unknown() {
    let address = listen(false).await;
    let caller = credentials(Some(2), "ours", Some("right"));

    // The decoder skips a kind that it does not know, so such a request arrives without a kind.
    let mut stream = caller.connect(&address, &Request { shard: 0, kind: None }).await.unwrap();
    assert_eq!(stream.receive::<Empty>().await.err(), Some(PeerError::UnknownRequest));
}

#[tokio::test]
async fn messages_of_any_shape_arrive_whole() {
    let address = listen(true).await;
    let caller = credentials(Some(2), "ours", Some("right"));
    for sizes in [vec![0], vec![256 * 1024], vec![1, 0, 5_000_000, 3], vec![2; 100_000]] {
        let parts: Vec<Bytes> = sizes.iter().enumerate().map(|(index, size)| vec![index as u8; *size].into()).collect();
        let echoed = echo(&address, &caller, request::Kind::Describe(Empty {}), parts.clone()).await.unwrap();
        assert!(echoed == parts.concat());
    }
}

#[tokio::test]
async fn a_large_message_before_the_handshake_closes_the_connection() {
    let mut stream = PeerStream::connect(&listen(true).await, None).await.unwrap();
    stream.send(&Hello { nonce: vec![0; 10_000].into(), ..Hello::default() }).await.unwrap();
    assert!(stream.receive::<Challenge>().await.is_err());
}

#[tokio::test]
async fn members_verify_each_other_and_use_plain_text_only_while_tls_is_optional() {
    let [ours, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for directory in [&ours, &other] {
        write_dev_certificates(directory.path(), &[], &[]).unwrap();
    }
    let tls = |own: &tempfile::TempDir, is_required| {
        let client_ca = Some(ours.path().join("ca.crt"));
        let files = TlsOptions::of_dev_directory(own.path());
        Some(
            ServerTls::load(TlsOptions { client_ca, is_required, requires_client_certificate: true, ..files }).unwrap(),
        )
    };
    let required = tls(&ours, true);
    let optional = tls(&ours, false);
    let foreign = tls(&other, false);
    for (caller, listener, connects) in [
        (&required, &required, true),
        (&optional, &required, true),
        (&optional, &None, true),
        (&None, &optional, true),
        (&required, &None, false),
        (&None, &required, false),
        (&foreign, &required, false),
        (&optional, &foreign, false),
    ] {
        let address = listen_with(false, listener.clone()).await;
        let caller = Credentials { tls: caller.clone(), ..credentials(Some(2), "ours", Some("right")) };
        let echoed = echo(&address, &caller, request::Kind::Describe(Empty {}), vec![vec![7; 3_000_000].into()]).await;
        assert_eq!(echoed.ok().map(|bytes| bytes.len()), connects.then_some(3_000_000), "{caller:?} to {listener:?}");
    }
}
