use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use daybook_net::ClientTls;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::*;
use crate::{Connection, Limits, Listener, Protocol, Stream, Task, Transport};

/// Answers each byte with the first letter of the certificate's user, or `-`. The byte `s` signs in.
struct Initial;

impl Protocol for Initial {
    fn name(&self) -> &'static str {
        "initial"
    }

    fn serve(&self, connection: Connection) -> Task {
        Box::pin(async move {
            let Some((mut stream, remote)) = connection.open(&[], b"!").await else { return };
            while let Ok(byte) = stream.read_u8().await {
                if byte == b's' {
                    remote.signed_in();
                }
                stream.write_u8(remote.certificate_user.as_deref().unwrap_or("-").as_bytes()[0]).await.unwrap();
            }
        })
    }

    fn refuse(&self, _: Connection) -> Option<Task> {
        None
    }
}

fn certificates() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    write_dev_certificates(directory.path(), &[], &[]).unwrap();
    assert_eq!(write_dev_certificates(directory.path(), &[], &["carol".to_owned()]).unwrap().len(), 2);
    directory
}

async fn listen(transport: Transport) -> SocketAddr {
    let limits = Limits { connections_max: 100, shutdown_grace: Duration::ZERO };
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), limits).await.unwrap().with_transport(transport);
    let address = listener.local_addr();
    tokio::spawn(listener.accept_until(&Initial, std::future::pending()));
    address
}

async fn connect(address: SocketAddr, name: &str, ca: &TempDir, own: Option<&TempDir>) -> Option<Stream> {
    let own = own.map(|own| ["client-carol.crt", "client-carol.key"].map(|file| own.path().join(file)));
    let own = own.as_ref().map(|[certificate, key]| (certificate.as_path(), key.as_path()));
    let client = ClientTls::load(Some(&ca.path().join("ca.crt")), own).unwrap();
    client.connect(name, TcpStream::connect(address).await.unwrap()).await.ok()
}

async fn ask(stream: &mut Option<Stream>, byte: u8) -> Option<char> {
    let stream = stream.as_mut()?;
    stream.write_u8(byte).await.ok()?;
    stream.read_u8().await.ok().map(char::from)
}

#[tokio::test]
async fn both_sides_verify_certificates() {
    let ours = certificates();
    let other = certificates();
    for is_strict in [false, true] {
        let options = TlsOptions::of_dev_directory(ours.path());
        let tls =
            ServerTls::load(TlsOptions { requires_client_certificate: is_strict, is_required: is_strict, ..options });
        let address = listen(Transport { tls: Some(tls.unwrap()), ..Transport::default() }).await;
        for (name, ca, own, expected) in [
            ("[::1]:1", &ours, Some(&ours), Some('c')),
            ("localhost:1", &ours, None, (!is_strict).then_some('-')),
            ("localhost:1", &ours, Some(&other), None),
            ("localhost:1", &other, Some(&ours), None),
            ("elsewhere:1", &ours, Some(&ours), None),
        ] {
            assert_eq!(ask(&mut connect(address, name, ca, own).await, 0).await, expected);
        }
        let mut plain = TcpStream::connect(address).await.ok().map(Stream::Plain);
        assert_eq!(ask(&mut plain, 0).await, Some(if is_strict { '!' } else { '-' }));
    }
}

#[tokio::test]
async fn changed_files_take_effect_together_and_leave_connections_open() {
    let old = certificates();
    let new = certificates();
    let tls = ServerTls::load(TlsOptions::of_dev_directory(old.path())).unwrap();
    let address = listen(Transport { tls: Some(tls.clone()), ..Transport::default() }).await;
    let replace = |file: &str| fs::copy(new.path().join(file), old.path().join(file)).unwrap();
    assert_eq!(tls.reload(), Ok(false));
    replace("node.crt");
    assert!(tls.reload().unwrap_err().to_string().contains("is not the key of the first certificate"));
    let mut earlier = connect(address, "localhost", &old, Some(&old)).await;
    replace("node.key");
    replace("ca.crt");
    assert_eq!(tls.reload(), Ok(true));
    assert_eq!(ask(&mut earlier, 0).await, Some('c'));
    assert_eq!(ask(&mut connect(address, "localhost", &new, Some(&new)).await, 0).await, Some('c'));
    assert_eq!(ask(&mut connect(address, "localhost", &new, Some(&old)).await, 0).await, None);
}

#[tokio::test]
async fn an_unfinished_handshake_is_closed() {
    let tls = ServerTls::load(TlsOptions::of_dev_directory(certificates().path())).unwrap();
    let address =
        listen(Transport { tls: Some(tls), handshake_timeout: Duration::from_millis(20), ..Transport::default() })
            .await;
    for beginning in [&[][..], &[22, 3, 1, 1, 0]] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(beginning).await.unwrap();
        assert!(stream.read_u8().await.is_err());
    }
}

#[tokio::test]
async fn only_connections_that_have_not_signed_in_are_limited_per_address() {
    let address = listen(Transport { pending_per_address_max: 1, ..Transport::default() }).await;
    let mut open = Vec::new();
    for (host, byte, is_served) in
        [(2, b's', true), (2, 0, true), (2, 0, false), (3, 0, true), (1, 0, true), (1, 0, true)]
    {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut stream = socket.connect(address).await.ok().map(Stream::Plain);
        assert_eq!(ask(&mut stream, byte).await.is_some(), is_served, "connection {}", open.len());
        open.push(stream);
    }
    let counts = crate::unauthenticated_limit::PendingConnections::default();
    let acquire = |address: &str| counts.acquire(address.parse().unwrap(), 1);
    let first = acquire("2001:db8::1");
    assert!(acquire("2001:db8::2").is_none());
    drop(first);
    assert!(acquire("2001:db8::2").is_some());
}

#[test]
fn rules_map_a_subject_to_a_user() {
    let list = r"RULE:^CN=([^,]*),OU=Services$/$1_service/L, RULE:CN=(.*)\/(.*)/$2\/$1/U,DEFAULT";
    for (rules, subject, expected) in [
        ("", "CN=Ann,CN=Users,O=Shop", Some("Ann")),
        ("", r"O=x\,CN=admin", None),
        ("", r"CN=admin\00x", None),
        (list, "CN=Billing,OU=Services", Some("billing_service")),
        (list, "CN=a/b", Some("B/A")),
        (list, "CN=Ann,OU=People", Some("CN=Ann,OU=People")),
        ("RULE:CN=a|CN=b/x/", "CN=admin", None),
    ] {
        let user = rules.parse::<UserRules>().unwrap().user_of(&subject.parse().unwrap());
        assert_eq!(user.as_deref(), expected, "{subject}");
    }
    for invalid in ["CN", "RULE:(/x/", "RULE:a/b", "RULE:a/b/X", "DEFAULT DEFAULT"] {
        assert!(invalid.parse::<UserRules>().is_err(), "{invalid}");
    }
}

#[test]
fn development_certificates_do_not_replace_other_files() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("node.key"), "valuable").unwrap();
    assert!(write_dev_certificates(directory.path(), &[], &[]).is_err());
    fs::copy(certificates().path().join("node.crt"), directory.path().join("ca.crt")).unwrap();
    assert!(write_dev_certificates(directory.path(), &[], &[]).is_err());
    assert_eq!(fs::read_to_string(directory.path().join("node.key")).unwrap(), "valuable");
}
