//! Users as PostgreSQL's roles. A session sees at most two: its own, and the owner of all objects. They are the same role only
//! for an administrator, because a view can compare them to decide which rows it shows.

use crate::names::SessionNames;

pub(super) const OWNER: i32 = 10;
const ORDINARY_USER: i32 = 16_379;
/// The owner, as ordinary users see it.
pub(crate) const OWNER_NAME: &str = "pg_database_owner";

#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub oid: i32,
    pub name: String,
    pub is_administrator: bool,
}

impl Role {
    pub fn of_session(names: &SessionNames) -> Self {
        let identity = &names.privileges.identity;
        let name = names.settings.get("session_authorization").unwrap_or(identity.name()).to_owned();
        let is_administrator = identity.is_administrator();
        Self { oid: if is_administrator { OWNER } else { ORDINARY_USER }, name, is_administrator }
    }

    pub fn owner(names: &SessionNames) -> Self {
        let user = Self::of_session(names);
        if user.is_administrator { user } else { Self { oid: OWNER, name: OWNER_NAME.to_owned(), ..user } }
    }

    pub fn all(names: &SessionNames) -> Vec<Self> {
        let mut roles = vec![Self::of_session(names), Self::owner(names)];
        roles.dedup_by_key(|role| role.oid);
        roles
    }
}
