//! Keeps the browser session of a person in step with the OpenID Connect provider at which the person has signed in.
//!
//! An administrator can remove the person, or one of the person's groups, at the provider. The provider does not report
//! that. So the person's `Identity`, which has the groups, is valid only as long as the provider's access token. If the
//! provider has also issued a *refresh token*, a request regularly exchanges that for the current claims, and the
//! session gets a new identity.
//!
//! - If the provider refuses the refresh token, or the new claims do not allow a sign-in, the session ends.
//! - If the provider gives no usable answer, the old identity remains until it expires.
//! - A request that is already running, such as a subscription, keeps its identity, and ends when that expires.
//!
//! A provider can replace the refresh token at each use, and treat a second use as theft. So a session has one refresh
//! at a time, which continues if the browser disconnects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_auth::{Access, Identity, Origin, SignInError};
use tokio::sync::Mutex;

use super::provider::{Grant, OidcError, OidcProvider, Person};

/// How long an identity is valid if the provider's token lasts longer, or has no stated lifetime.
const IDENTITY_LIFETIME_MAX: Duration = Duration::from_secs(3600);
/// How old the claims of a new request can be, while the provider answers.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The pause after a refresh without a usable answer, so that not every request waits for a provider that is down.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The sign-in of one browser at the provider.
pub(crate) struct StaffSession {
    provider: Arc<OidcProvider>,
    /// No refresh extends the session beyond this time.
    ends: Instant,
    /// `None` after a refusal. Locked during a refresh.
    current: Mutex<Option<Current>>,
}

struct Current {
    identity: Identity,
    refresh_at: Instant,
    /// `None` if the provider has issued no refresh token.
    grant: Option<Grant>,
}

impl StaffSession {
    /// Signs `person` in, and returns the first identity of the session.
    pub fn begin(
        provider: Arc<OidcProvider>,
        access: &Access,
        from: Origin,
        person: &Person,
        grant: Option<Grant>,
    ) -> Result<(Identity, Self), SignInError> {
        let ends = Instant::now() + Duration::from_millis(provider.session_ms().into());
        let current = sign_in(access, from, person, grant, ends)?;
        Ok((current.identity.clone(), Self { provider, ends, current: Mutex::new(Some(current)) }))
    }

    /// The identity for a request from `from`, which can have expired. `None` if the session has ended.
    pub async fn identity(self: Arc<Self>, from: Origin) -> Option<Identity> {
        let refreshed = tokio::spawn(async move {
            let mut current = self.current.lock().await;
            let old = current.take().filter(|_| self.ends > Instant::now())?;
            *current = self.refresh_if_due(old, from).await;
            current.as_ref().map(|current| current.identity.clone())
        });
        refreshed.await.ok().flatten()
    }

    async fn refresh_if_due(&self, mut old: Current, from: Origin) -> Option<Current> {
        let is_due = old.refresh_at <= Instant::now();
        let Some(grant) = old.grant.as_mut().filter(|_| is_due) else { return Some(old) };
        let access = old.identity.access().clone();
        let refreshed = self.provider.refresh(grant, access.staff()?).await;

        match refreshed {
            Ok(person) => sign_in(&access, from, &person, old.grant, self.ends).ok(),
            Err(error @ OidcError::RefreshRefused(_)) => {
                access.record_failed_sign_in(from, &format!("the session of {} ends: {error}", old.identity.name()));
                None
            }
            Err(error) => {
                tracing::warn!(user = old.identity.name(), %error, "cannot refresh a session of single sign-on");
                Some(Current { refresh_at: Instant::now() + RETRY_INTERVAL, ..old })
            }
        }
    }
}

fn sign_in(
    access: &Access,
    from: Origin,
    person: &Person,
    grant: Option<Grant>,
    ends: Instant,
) -> Result<Current, SignInError> {
    let now = Instant::now();
    let of_token = person.token_lifetime.unwrap_or(IDENTITY_LIFETIME_MAX).min(IDENTITY_LIFETIME_MAX);
    let lifetime = of_token.min(ends.saturating_duration_since(now));
    let identity = access.sign_in_staff(from, &person.claims, lifetime.as_millis() as u32)?;

    // A request that begins just before the refresh still has half of the token's lifetime.
    Ok(Current { identity, refresh_at: now + REFRESH_INTERVAL_MAX.min(of_token / 2), grant })
}
