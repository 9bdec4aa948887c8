//! The handshake with which every connection between members begins. Both sides prove that they have the cluster's
//! secret, without sending it. They also check that they belong to the same cluster, and that neither has missed a
//! promotion of a standby.
//!
//! Each side sends an HMAC-SHA256 over its role, the hello and the challenge. Both contain a fresh nonce, so a recorded
//! proof is useless. The caller proves first, so a stranger learns nothing from which to guess the secret.
//!
//! While the secret is being changed, some members have the old one, some have both, and later some have only the new one.
//! The caller therefore sends a proof for each of its secrets, and the listener answers with one that
//! both have.
//!
//! In a *promotion*, a member of a second region takes over after the first region is lost, and begins a new history. A
//! member that has missed it is *fenced*: the others refuse it until it has adopted that history.
//!
//! The caller runs `greet`, and the listener runs `admit`. The messages are `Hello`, `Challenge`, `Proof` and
//! `Welcome`, which has the decision. An *open join* is a request to join without the secret, which only a listener on
//! loopback can allow.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use daybook_listen::ServerTls;
use daybook_net::ipc::Call;
use daybook_shard::{MESSAGE_BYTES_MAX, Member, MemberId};
use daybook_types::ShardId;
use hmac::{Hmac, KeyInit, Mac};
use prost::Message;
use sha2::Sha256;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::peer::error::PeerError;
use crate::peer::member_stream::MemberStream;
use crate::peer::stream::PeerStream;
use crate::peer::wire::{Admission, Challenge, Hello, Proof, Request, Welcome, request};

/// The time for connecting and for the handshake together.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The role in the caller's proof. The listener's role is its decision, which is never negative.
const CALLER: i32 = -1;
/// The current secret and the previous one. Further proofs are ignored, so that one connection cannot test many guesses.
const PROOFS_MAX: usize = 2;

/// The secret that all members of a cluster share. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

/// What a node presents in a handshake.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// `None` for a node that wants to join.
    pub member: Option<Member>,
    /// The member port of a member that calls without `member`. It only shows the origin of a connection.
    pub origin: String,
    /// Ignored without `member`.
    pub cluster_id: String,
    /// Differs between any two starts of a node.
    pub process: u64,
    /// Only a node that joins through a loopback listener may omit it.
    pub secret: Option<Secret>,
    /// The secret that `secret` replaces. Both are accepted.
    pub previous_secret: Option<Secret>,
    /// The TLS of this node's member port, whose certificate it also presents as a caller.
    pub tls: Option<ServerTls>,
    /// The ids of the latest promotions in this member's history, oldest first. Two members communicate only if the last
    /// one is the same.
    pub promotions: Vec<u64>,
    /// Receives the address of a member with a later promotion, whichever side has called.
    pub fenced_by: watch::Sender<Option<String>>,
}

impl Secret {
    /// 128 random bits as hexadecimal digits.
    pub fn generate() -> Self {
        Self(format!("{:032x}", rand::random::<u128>()))
    }

    fn sign(&self, role: i32, hello: &[u8], challenge: &Challenge) -> Bytes {
        Bytes::copy_from_slice(&self.mac(role, hello, challenge).finalize().into_bytes())
    }

    fn verify(&self, role: i32, hello: &[u8], challenge: &Challenge, mac: &[u8]) -> bool {
        self.mac(role, hello, challenge).verify_slice(mac).is_ok()
    }

    fn mac(&self, role: i32, hello: &[u8], challenge: &Challenge) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.as_bytes()).expect("HMAC accepts keys of any length");
        mac.update(&role.to_be_bytes());
        mac.update(&(hello.len() as u64).to_be_bytes());
        mac.update(hello);
        mac.update(&challenge.nonce);
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Credentials {
    /// Sends a request about `shard` to the member port at `address` (`HOST:PORT`), and waits up to `wait_max` for its answer.
    pub async fn ask<A: Message + Default>(
        &self,
        address: &str,
        shard: ShardId,
        call: Call<request::Kind, A>,
        wait_max: Duration,
    ) -> Result<A, PeerError> {
        timeout(wait_max, async { self.open(address, shard, call).await?.receive().await }).await?
    }

    /// Like [`Self::ask`], without waiting for an answer. Each request has a new connection. Takes at most five seconds.
    pub async fn open<A, N>(
        &self,
        address: &str,
        shard: ShardId,
        call: Call<request::Kind, A, N>,
    ) -> Result<MemberStream<N, A>, PeerError> {
        let request = Request { shard: shard.0, kind: Some(call.request) };
        self.connect(address, &request).await.map(PeerStream::into_stream)
    }

    pub(crate) async fn connect(&self, address: &str, request: &Request) -> Result<PeerStream, PeerError> {
        let open = async {
            let mut stream = PeerStream::connect(address, self.tls.as_ref()).await?;
            let greeted = self.greet(&mut stream).await;
            if greeted == Err(PeerError::Fenced) {
                self.fenced_by.send_replace(Some(address.to_owned()));
            }
            greeted?;
            stream.message_bytes_max = MESSAGE_BYTES_MAX;
            stream.send(request).await?;
            Ok(stream)
        };
        timeout(HANDSHAKE_TIMEOUT, open).await?
    }

    async fn greet(&self, stream: &mut PeerStream) -> Result<(), PeerError> {
        let hello = Hello {
            nonce: nonce(),
            process: self.process,
            promotion: self.promotions.last().copied(),
            member: self.member.as_ref().map(|member| member.id.to_u64()),
            cluster_id: self.cluster_id.clone(),
            address: self.own_address(),
        };
        let hello = Bytes::from(hello.encode_to_vec());
        stream.send_parts(vec![hello.clone()]).await?;
        let challenge: Challenge = stream.receive().await?;
        let macs = self.secrets().map(|secret| secret.sign(CALLER, &hello, &challenge)).collect();
        stream.send(&Proof { macs }).await?;
        let welcome: Welcome = stream.receive().await?;
        let is_genuine = self.secret.is_none()
            || self.secrets().any(|secret| secret.verify(welcome.admission, &hello, &challenge, &welcome.mac));
        // The caller acts on these four decisions, so they count only with a valid proof. A stranger could otherwise
        // tell it that it was removed or fenced.
        match welcome.admission() {
            Admission::Accepted | Admission::Removed | Admission::Duplicate | Admission::CallerFenced
                if !is_genuine =>
            {
                Err(PeerError::WrongSecret)
            }
            admission => outcome(admission),
        }
    }

    /// The listener's side. Returns the caller if it is a member, and whether it has the secret.
    /// `judge` decides about a member that has the secret, given its process.
    pub(crate) async fn admit<F: Future<Output = Admission>>(
        &self,
        stream: &mut PeerStream,
        allows_open_join: bool,
        judge: impl FnOnce(Member, u64) -> F,
    ) -> Result<(Option<Member>, bool), PeerError> {
        let signed = stream.receive_bytes().await?;
        let hello = Hello::decode(signed.clone()).map_err(|_| PeerError::Protocol)?;
        let challenge = Challenge { nonce: nonce() };
        stream.send(&challenge).await?;
        let proof: Proof = stream.receive().await?;
        let shared = self.secrets().find(|secret| {
            proof.macs.iter().take(PROOFS_MAX).any(|mac| secret.verify(CALLER, &signed, &challenge, mac))
        });
        let has_secret = shared.is_some();
        let member = hello.member.map(|id| Member { id: MemberId::from_u64(id), address: hello.address.into() });
        let admission = match &member {
            Some(_) if hello.cluster_id != self.cluster_id => Admission::OtherCluster,
            None if allows_open_join && proof.macs.is_empty() => Admission::Accepted,
            _ if !has_secret => Admission::WrongSecret,
            Some(_) if hello.promotion < self.promotions.last().copied() => Admission::CallerFenced,
            Some(member) if hello.promotion > self.promotions.last().copied() => {
                self.fenced_by.send_replace(Some(member.address.to_string()));
                Admission::ListenerFenced
            }
            Some(member) => judge(member.clone(), hello.process).await,
            None => Admission::Accepted,
        };
        let mac = shared.map(|secret| secret.sign(admission.into(), &signed, &challenge)).unwrap_or_default();
        stream.send(&Welcome { admission: admission.into(), mac }).await?;
        outcome(admission)?;
        // Large messages are allowed only now, so that a stranger cannot make this side buffer them.
        if has_secret {
            stream.message_bytes_max = MESSAGE_BYTES_MAX;
        }
        Ok((member, has_secret))
    }

    pub(crate) fn own_address(&self) -> String {
        self.member.as_ref().map_or_else(|| self.origin.clone(), |member| member.address.to_string())
    }

    /// The current secret, and then the previous one.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Secret> {
        self.secret.iter().chain(&self.previous_secret)
    }
}

fn outcome(admission: Admission) -> Result<(), PeerError> {
    match admission {
        Admission::Accepted => Ok(()),
        Admission::WrongSecret => Err(PeerError::WrongSecret),
        Admission::OtherCluster => Err(PeerError::OtherCluster),
        Admission::Removed => Err(PeerError::Removed),
        Admission::Duplicate => Err(PeerError::Duplicate),
        Admission::CallerFenced => Err(PeerError::Fenced),
        Admission::ListenerFenced => Err(PeerError::EarlierTimeline),
    }
}

fn nonce() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}
