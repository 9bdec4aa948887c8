//! Signs in a client that sends its password (SASL PLAIN, HTTP Basic), and converts new passwords into *verifiers*. A
//! verifier is the salted hash of SCRAM, which the log stores instead of the password.
//!
//! Hashing is slow on purpose, so it runs on a limited number of threads, and correct passwords are remembered.
//!
//! An unknown user is checked against a decoy verifier, so that it costs the same work and gets the same answer as a wrong
//! password.
//!
//! The methods extend `Access` (`access.rs`), whose `state` has the stored users. `failures` limits the wrong passwords
//! for each address and user name. `accept` and `refuse` audit the result of a sign-in. `catch_up` waits until this
//! member has the leader's latest changes, and `was_behind` says that this has failed recently. A node is *open* while
//! it has no users.

use std::borrow::Cow;
use std::collections::HashSet;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use aws_lc_rs::{digest, hmac, pbkdf2};
use bytes::Bytes;
use daybook_command::{ScramMechanism, ScramVerifier};
use parking_lot::RwLock;
use tokio::sync::Semaphore;

use crate::access::{random, secrets_match};
use crate::identity::Proof;
use crate::{Access, Identity, Origin, SignInError};

/// The iteration counts that Kafka's clients accept. New passwords use the lowest, like Kafka and PostgreSQL.
pub const SCRAM_ITERATIONS: RangeInclusive<u32> = ScramVerifier::DERIVED_ITERATIONS..=16384;
/// The longest new password.
pub const PASSWORD_BYTES_MAX: usize = 1024;
const SALT_BYTES: usize = ScramVerifier::DERIVED_SALT_BYTES;
const CREDENTIALS_BYTES_MAX: usize = 4096;
const ACCEPTED_MAX: usize = 16_384;
const WAITING_MAX: usize = 4096;

pub(crate) struct PasswordChecks {
    /// Limits the threads that hash passwords, so that half of the processors remain for clients that are signed in.
    threads: Arc<Semaphore>,
    queue: Arc<Semaphore>,
    /// A random key that exists only in this process. It is used for `accepted`, and for decoys if the log has no key.
    key: [u8; 32],
    /// Keyed hashes of correct passwords together with their verifiers, because Basic repeats the password in every request.
    /// After a password change, the old entry can no longer match.
    accepted: RwLock<HashSet<Bytes>>,
}

/// New verifiers for all mechanisms, for [`crate::PutUser`]. Takes a few milliseconds of processor time.
pub fn verifiers_of_password(password: &str) -> Vec<(ScramMechanism, Option<ScramVerifier>)> {
    let new = |mechanism| derive(mechanism, *SCRAM_ITERATIONS.start(), &random::<SALT_BYTES>(), &normalized(password));
    ScramMechanism::ALL.iter().map(|mechanism| (*mechanism, Some(new(*mechanism)))).collect()
}

/// The verifier for the `SaltedPassword` of RFC 5802, which Kafka's admin clients compute themselves.
pub fn verifier_of_salted_password(
    mechanism: ScramMechanism,
    iterations: u32,
    salt: &[u8],
    salted_password: &[u8],
) -> ScramVerifier {
    ScramVerifier {
        iterations,
        salt: Bytes::copy_from_slice(salt),
        stored_key: hash(mechanism, &sign(mechanism, salted_password, b"Client Key")),
        server_key: sign(mechanism, salted_password, b"Server Key"),
    }
}

impl Access {
    /// Signs a client in with a user name and a password. An open node ignores the credentials, because some clients
    /// always send a default user.
    pub async fn sign_in_password(&self, from: Origin, user: &str, password: &str) -> Result<Identity, SignInError> {
        if self.is_open() {
            return Ok(self.anonymous(from));
        }
        if user.len() + password.len() > CREDENTIALS_BYTES_MAX {
            return self.conclude(from, user, None);
        }

        let used = self.password_verifier(user);
        let checked = self.check_password(from, user, password, used.clone()).await;
        if !matches!(checked, Err(SignInError::Invalid)) {
            return checked;
        }

        // This member can be behind, and may not know a new user or password yet. Clients take a refusal as final.
        self.catch_up().await?;
        let current = self.password_verifier(user);
        if current == used { checked } else { self.check_password(from, user, password, current).await }
    }

    fn password_verifier(&self, user: &str) -> (ScramMechanism, ScramVerifier) {
        let stored = self.state().user(user).and_then(|user| user.verifiers.keys().next().copied());
        let mechanism = stored.unwrap_or(ScramMechanism::Sha256);
        (mechanism, self.verifier_or_decoy(user, mechanism))
    }

    async fn check_password(
        &self,
        from: Origin,
        user: &str,
        password: &str,
        (mechanism, verifier): (ScramMechanism, ScramVerifier),
    ) -> Result<Identity, SignInError> {
        let checks = &self.0.passwords;
        let tag = sign(mechanism, &checks.key, &[&verifier.stored_key[..], password.as_bytes()].concat());
        // The attempts of one client run one after the other. Otherwise a correct password, which is remembered and
        // therefore fast, could overtake wrong ones that are not counted yet.
        let turn = self.0.failures.turn(from.address, user).await;
        self.limit_failures(from, user, false)?;
        if checks.accepted.read().contains(&tag) {
            drop(turn);
            return self.conclude(from, user, Some(Proof::Password { mechanism, verifier }));
        }
        // The thread counts the failure, so that a client cannot avoid the limit by giving up on each slow answer.
        let access = self.clone();
        let name = user.to_owned();
        let password = password.to_owned();
        let check = move || {
            let _turn = turn;
            let is_correct = is_password(mechanism, &verifier, &password);
            if is_correct {
                access.0.passwords.remember(tag);
            }
            access.conclude(from, &name, is_correct.then_some(Proof::Password { mechanism, verifier }))
        };
        // A full queue counts as a failure too, because it reveals that the password is not among the accepted ones.
        self.hash_off_thread(check).await.unwrap_or_else(|busy| self.limit_failures(from, user, true).and(Err(busy)))
    }

    /// Runs `work`, which hashes a password, on one of a limited number of threads. It runs even if the caller stops waiting.
    /// Fails with `Unavailable` if too much work is waiting.
    pub async fn hash_off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, SignInError> {
        let threads = Arc::clone(&self.0.passwords.threads);
        let slot = Arc::clone(&self.0.passwords.queue).try_acquire_owned().map_err(|_| SignInError::Unavailable)?;
        let task = tokio::spawn(async move {
            let _permits = (slot, threads.acquire().await);
            tokio::task::spawn_blocking(work).await.ok()
        });
        task.await.ok().flatten().ok_or(SignInError::Unavailable)
    }

    /// No password matches a decoy. It is computed for existing users too, so that both cases take the same time.
    pub(crate) fn verifier_or_decoy(&self, user: &str, mechanism: ScramMechanism) -> ScramVerifier {
        let state = self.state();
        let key = state.decoy_key().map_or(&self.0.passwords.key[..], |key| &key.0[..]);
        let seed = sign(mechanism, key, user.as_bytes());
        let salt = seed.slice(..SALT_BYTES);
        let decoy =
            ScramVerifier { iterations: *SCRAM_ITERATIONS.start(), salt, stored_key: seed.clone(), server_key: seed };
        state.user(user).and_then(|user| user.verifiers.get(&mechanism)).unwrap_or(&decoy).clone()
    }

    /// Ends an attempt with a password. `proof` is `None` if the password was wrong.
    pub(crate) fn conclude(&self, from: Origin, user: &str, proof: Option<Proof>) -> Result<Identity, SignInError> {
        // The password may have changed during the attempt.
        let identity =
            proof.map(|proof| Identity::new(self, from, user, proof)).filter(|identity| identity.check().is_ok());
        self.limit_failures(from, user, identity.is_none())?;
        let identity = identity.map(|identity| self.accept(identity, "password"));
        identity.ok_or_else(|| self.refuse_password(from, user, SignInError::Invalid))
    }

    /// Fails if this client has sent too many wrong passwords. With `has_failed`, it also counts one more.
    pub(crate) fn limit_failures(&self, from: Origin, user: &str, has_failed: bool) -> Result<(), SignInError> {
        if self.0.failures.admits(from.address, user, has_failed, Instant::now()) {
            return Ok(());
        }

        // While this member could not catch up, it has counted passwords as wrong that may be correct, and has asked
        // their clients to try again. Those repeated attempts must not lead to a final refusal.
        let error = self.refuse_password(from, user, SignInError::TooManyFailures);
        Err(if self.was_behind() { SignInError::Unavailable } else { error })
    }

    /// An unknown name is not recorded: it may be a password in the wrong field, and random names would fill the topic.
    fn refuse_password(&self, from: Origin, user: &str, error: SignInError) -> SignInError {
        self.refuse(from, if self.state().user(user).is_some() { user } else { "" }, error.clone(), &error)
    }
}

impl PasswordChecks {
    pub fn new() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
        Self {
            threads: Arc::new(Semaphore::new(threads)),
            queue: Arc::new(Semaphore::new(WAITING_MAX)),
            key: random(),
            accepted: RwLock::default(),
        }
    }

    fn remember(&self, tag: Bytes) {
        let mut accepted = self.accepted.write();
        if accepted.len() >= ACCEPTED_MAX {
            accepted.clear();
        }
        accepted.insert(tag);
    }
}

/// Kafka's admin clients do not normalize a password before they hash it.
fn is_password(mechanism: ScramMechanism, verifier: &ScramVerifier, password: &str) -> bool {
    let matches = |text: &str| {
        secrets_match(&derive(mechanism, verifier.iterations, &verifier.salt, text).stored_key, &verifier.stored_key)
    };
    let normal = normalized(password);
    matches(&normal) || (normal != password && matches(password))
}

/// SASLprep (RFC 4013). Like PostgreSQL, uses a password with prohibited characters as it is.
fn normalized(password: &str) -> Cow<'_, str> {
    stringprep::saslprep(password).ok().filter(|normal| !normal.is_empty()).unwrap_or(Cow::Borrowed(password))
}

fn derive(mechanism: ScramMechanism, iterations: u32, salt: &[u8], password: &str) -> ScramVerifier {
    let (mac, algorithm) = algorithms(mechanism);
    let mut salted = vec![0; mac.digest_algorithm().output_len()];
    let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut salted);
    verifier_of_salted_password(mechanism, iterations, salt, &salted)
}

pub(crate) fn sign(mechanism: ScramMechanism, key: &[u8], message: &[u8]) -> Bytes {
    Bytes::copy_from_slice(hmac::sign(&hmac::Key::new(algorithms(mechanism).0, key), message).as_ref())
}

pub(crate) fn hash(mechanism: ScramMechanism, message: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest::digest(algorithms(mechanism).0.digest_algorithm(), message).as_ref())
}

fn algorithms(mechanism: ScramMechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        ScramMechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramMechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}
