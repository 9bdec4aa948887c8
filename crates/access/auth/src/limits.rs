//! Finds the limits that apply to a client, such as its number of connections or the duration of its statements. The
//! listeners and the SQL sessions enforce them. An *end user* is a customer of an application, who signs in with a JWT.
//!
//! For each limit, the first of these decides: the value of the user, the largest value among its roles, the default of
//! end users, the setting of the server. Only the user who has signed in counts, so `SET ROLE` changes no limit.
//!
//! `Identity` (`identity.rs`) is a client that has signed in. Its `name` is the user who did so, and `current_user`
//! differs from that after `SET ROLE`. `state.limits()` has the stored limits of each user and role, by name.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_command::{Limit, SetLimits};

use crate::{ChangeError, Identity, Resource};

/// One request can have several statements, and JSON can make a value longer.
const REQUEST_SIZE_FACTOR: usize = 8;
const REQUEST_BYTES_MIN: usize = 1 << 20;

/// The limits of one client at one moment.
#[derive(Clone, Debug)]
pub struct RoleLimits {
    /// The values of the user and its roles.
    values: BTreeMap<Limit, u64>,
    is_end_user: bool,
    is_administrator: bool,
}

impl Identity {
    pub fn limits(&self) -> RoleLimits {
        if self.current_user() != self.name() {
            return self.as_session_user().limits();
        }
        if self.is_administrator() {
            return RoleLimits { values: BTreeMap::new(), is_end_user: false, is_administrator: true };
        }

        let state = self.access().state();
        let roles = if state.limits().is_empty() { Vec::new() } else { self.roles() };
        let mut values = BTreeMap::<Limit, u64>::new();
        for (limit, value) in roles.iter().filter_map(|role| state.limits().get(role)).flatten() {
            let largest = values.entry(*limit).or_default();
            *largest = u64::max(*largest, *value);
        }
        values.extend(state.limits().get(self.name()).into_iter().flatten());

        // `Limit::EndUser` is a switch and not an amount. It overrides whether the defaults of end users apply.
        let is_end_user = match values.get(&Limit::EndUser) {
            Some(value) => *value != Limit::NONE,
            None => self.is_end_user(),
        };
        RoleLimits { values, is_end_user, is_administrator: false }
    }

    /// Requires an administrator, because every other user has limits and could raise its own.
    pub async fn set_limits(&self, set: SetLimits) -> Result<(), ChangeError> {
        self.access().confirmed_state().await?;
        self.authorize_administrator("changing limits")?;

        let events = set.values.iter().map(|(limit, value)| {
            let detail = value.map_or_else(|| format!("{limit} reset"), |value| format!("{limit} = {value}"));
            self.change_event("set_limit", Resource::user(&set.name)).with_detail(&detail)
        });
        let events = events.collect();
        self.propose(set, events).await
    }
}

impl RoleLimits {
    /// An administrator has no limits.
    pub fn is_administrator(&self) -> bool {
        self.is_administrator
    }

    /// The value of a limit for which the server has no setting. `None` if any amount is allowed.
    pub fn get(&self, limit: Limit) -> Option<usize> {
        self.with_default(limit, usize::MAX)
    }

    /// Like [`Self::get`], for a limit whose default is the server's `setting`.
    pub fn with_default(&self, limit: Limit, setting: usize) -> Option<usize> {
        let value = match self.values.get(&limit) {
            Some(value) => usize::try_from(*value).unwrap_or(usize::MAX),
            None if self.is_end_user => default_of_end_users(limit).min(setting),
            None => setting,
        };
        (value != usize::MAX && !self.is_administrator).then_some(value)
    }

    pub fn time(&self, limit: Limit) -> Option<Duration> {
        self.get(limit).map(|milliseconds| Duration::from_millis(milliseconds as u64))
    }

    /// A listener refuses a larger SQL request without decoding it, so that it takes no memory in the SQL process.
    pub fn request_bytes_max(&self) -> Option<usize> {
        let statement_bytes = self.get(Limit::QueryBytes)?.saturating_add(self.get(Limit::ParameterBytes)?);
        Some(statement_bytes.saturating_mul(REQUEST_SIZE_FACTOR).max(REQUEST_BYTES_MIN))
    }
}

/// The limit of an end user for whom no role sets one. It is enough for one person with several open pages.
fn default_of_end_users(limit: Limit) -> usize {
    match limit {
        Limit::EndUser | Limit::TemporaryBytes => 0,
        Limit::StatementTime => 10_000,
        Limit::ProcessorTime => 20_000,
        Limit::Memory => 128 << 20,
        Limit::QueryBytes | Limit::ParameterBytes => 64 << 10,
        Limit::Connections => 30,
        Limit::Statements => 16,
        Limit::Subscriptions => 50,
        Limit::Rate => 1200,
    }
}
