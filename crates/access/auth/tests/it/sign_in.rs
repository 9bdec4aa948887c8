//! Passwords, SCRAM against the client of `postgres-protocol`, and API tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use daybook_auth::{Access, AccessOptions, ChannelBinding, Identity, ScramMechanism, SignInError};
use daybook_test_shard::TestShard;
use postgres_protocol::authentication::sasl::{ChannelBinding as ClientBinding, ScramSha256};

use crate::harness::{FROM, PASSWORD, bob, new_password, secured};

async fn scram(
    access: &Access,
    user: &str,
    password: &str,
    bindings: (ClientBinding, ChannelBinding<'_>),
) -> Result<Identity, SignInError> {
    let mut client = ScramSha256::new(password.as_bytes(), bindings.0);
    let (exchange, first) =
        access.scram_start(FROM, ScramMechanism::Sha256, Some(user), bindings.1, client.message())?;
    client.update(first.as_bytes()).unwrap();
    let (identity, last) = exchange.finish(client.message()).await?;
    client.finish(last.as_bytes()).unwrap();
    Ok(identity)
}

fn unbound() -> (ClientBinding, ChannelBinding<'static>) {
    (ClientBinding::unsupported(), ChannelBinding::Unavailable)
}

#[tokio::test]
async fn channel_binding_detects_another_certificate_and_a_downgrade() {
    let (_shard, access) = secured(AccessOptions::default()).await;
    let bound =
        |seen: &str| (ClientBinding::tls_server_end_point(seen.into()), ChannelBinding::ServerEndPoint(b"ours"));
    assert_eq!(scram(&access, "bob", PASSWORD, bound("ours")).await.unwrap().name(), "bob");
    for bindings in [
        bound("theirs"),
        (ClientBinding::unrequested(), ChannelBinding::Declined),
        (ClientBinding::unsupported(), ChannelBinding::ServerEndPoint(b"ours")),
    ] {
        assert!(matches!(scram(&access, "bob", PASSWORD, bindings).await, Err(SignInError::Malformed { .. })));
    }
}

#[tokio::test]
async fn an_unknown_user_looks_like_a_wrong_password_also_after_a_restart() {
    let salt = |access: &Access, user| {
        let started =
            access.scram_start(FROM, ScramMechanism::Sha512, Some(user), ChannelBinding::Unavailable, b"n,,n=,r=x");
        started.unwrap().1.split_once(',').unwrap().1.to_owned()
    };
    let (shard, access) = secured(AccessOptions::default()).await;
    let unknown = salt(&access, "eve");
    assert_eq!(unknown.len(), salt(&access, "bob").len());
    assert_ne!(unknown, salt(&access, "mallory"));
    drop(access);
    let shard = TestShard::start_in(shard.stop().await).await;
    let access = Access::open(shard.handle());
    assert_eq!(salt(&access, "eve"), unknown);
    bob(&access).await;
    for (user, password) in [("bob", "wrong"), ("eve", PASSWORD)] {
        assert_eq!(scram(&access, user, password, unbound()).await.unwrap_err(), SignInError::Invalid);
        assert_eq!(access.sign_in_password(FROM, user, password).await.unwrap_err(), SignInError::Invalid);
    }
}

#[tokio::test]
async fn parallel_guesses_do_not_exceed_the_limit_and_the_cache_does_not_answer_them() {
    let (_shard, access) = secured(AccessOptions { sign_in_failures_max: 1, ..AccessOptions::default() }).await;
    let connected = bob(&access).await;
    let guess = async |password| access.sign_in_password(FROM, "bob", password).await.unwrap_err();
    let answers = tokio::join!(guess("first"), guess("second"), guess(PASSWORD));
    assert_eq!(answers, (SignInError::Invalid, SignInError::TooManyFailures, SignInError::TooManyFailures));
    assert_eq!(scram(&access, "bob", PASSWORD, unbound()).await.unwrap_err(), SignInError::TooManyFailures);
    assert_eq!(connected.check(), Ok(()));
}

#[tokio::test]
async fn a_new_password_ends_sessions_and_cached_sign_ins() {
    let (_shard, access) = secured(AccessOptions::default()).await;
    let bob = bob(&access).await;
    tokio::join!(bob.lost(|_| true), bob.put_user(new_password("bob"))).1.unwrap();
    assert_eq!(bob.check(), Err(SignInError::Revoked));
    assert_eq!(access.sign_in_password(FROM, "bob", PASSWORD).await.unwrap_err(), SignInError::Invalid);
    access.sign_in_password(FROM, "bob", "new").await.unwrap();
}

#[derive(Debug, Default)]
struct ManualClock(AtomicI64);

impl daybook_world::Clock for ManualClock {
    fn now_ms(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test]
async fn a_token_ends_at_its_expiry_or_revocation_and_cannot_renew_itself() {
    let clock = Arc::new(ManualClock::default());
    let lifetime = Duration::from_millis(10);
    let (_shard, access) = secured(AccessOptions { clock: clock.clone(), ..AccessOptions::default() }).await;
    let new = bob(&access).await.create_token("bob", lifetime).await.unwrap();
    assert_eq!(access.sign_in_bearer(FROM, &format!("dbk_{}_guess", new.id)).await.unwrap_err(), SignInError::Invalid);
    let holder = access.sign_in_bearer(FROM, &new.token).await.unwrap();
    assert!(holder.create_token("bob", lifetime).await.is_err() && holder.put_user(new_password("bob")).await.is_err());

    tokio::join!(holder.lost(|_| true), async { clock.0.store(10, Ordering::SeqCst) });
    assert_eq!(access.sign_in_bearer(FROM, &new.token).await.unwrap_err(), SignInError::Expired);
    clock.0.store(9, Ordering::SeqCst);
    holder.revoke_token(&new.id).await.unwrap();
    assert_eq!(holder.check(), Err(SignInError::Revoked));
}
