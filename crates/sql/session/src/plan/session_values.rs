//! The values that a query takes from its session, such as `current_user` and `current_setting('app.tenant')`.
//!
//! In the plan of one session, they become constants. A plan that all sessions share must not contain them, so there
//! each one becomes a parameter, whose value is taken from the session that runs the plan.

use daybook_auth::{Identity, name_in_sql};
use daybook_query::SqlError;
use parking_lot::Mutex;

use crate::context::settings::{Settings, refuse_show_only};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SessionValue {
    /// The values of `current_user` and `session_user` in a policy: the user whose rights apply, and the one who has
    /// signed in.
    AuthorizedUser,
    SignedInUser,
    /// The values of the same two functions in a query. On a server without users, both are the name that the client
    /// has given.
    CurrentUser,
    SessionUser,
    Setting {
        name: String,
        may_be_missing: bool,
    },
}

/// Numbers the session values of a shared plan while it is made.
#[derive(Debug)]
pub(crate) struct SessionParameters {
    /// The index of the parameter for the first of `values`.
    pub first: usize,
    pub values: Mutex<Vec<SessionValue>>,
}

impl SessionValue {
    /// `None` is NULL.
    pub fn of<'a>(&self, user: &'a Identity, settings: &'a Settings) -> Result<Option<&'a str>, SqlError> {
        Ok(match self {
            Self::AuthorizedUser => Some(name_in_sql(user.current_user())),
            Self::SignedInUser => Some(name_in_sql(user.name())),
            Self::CurrentUser => Some(settings.current_user()),
            Self::SessionUser => Some(settings.session_user()),
            Self::Setting { name, may_be_missing } => {
                refuse_show_only(name)?;
                if *may_be_missing { settings.get(name).ok() } else { Some(settings.get(name)?) }
            }
        })
    }
}

impl SessionParameters {
    /// The name of the parameter that stands for `value`. `None` for a setting without a period, because the value that a
    /// query sees can then also depend on the transaction or on the limits of the user.
    pub fn name_of(&self, value: SessionValue) -> Option<String> {
        if matches!(&value, SessionValue::Setting { name, .. } if !name.contains('.')) {
            return None;
        }

        let mut values = self.values.lock();
        let at = values.iter().position(|known| *known == value).unwrap_or(values.len());
        if at == values.len() {
            values.push(value);
        }
        Some(format!("${}", self.first + at + 1))
    }
}
