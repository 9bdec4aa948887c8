//! Computes all roles of a signed-in client: its direct and indirect memberships, and the groups in its JWT.
//!
//! Every authorization needs them, so the result is kept, and computed again only after users, roles or rules have
//! changed. After `SET ROLE`, the client has the rights of that role, but the rules that deny something to the original
//! user still apply.
//!
//! An *end user* is a customer of an application, who signs in with a JWT and is not a stored user. A *principal* is
//! the form `User:NAME` in which an access rule names a user or a role.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use daybook_command::Acl;
use daybook_state::access::AccessState;

use crate::token_users::short_name;

/// What the memberships mean for one identity in one state.
#[derive(Debug)]
pub(crate) struct Roles {
    /// The users, roles and rules from which this was computed. Only the address is compared: while this reference
    /// exists, the state cannot be changed in place, and no other state can get its address.
    made_in: Weak<AccessState>,
    /// The roles of the current user, without that user itself.
    pub names: BTreeSet<String>,
    /// The same roles in the form `User:NAME`, in which rules name them.
    pub principals: Vec<String>,
    /// While a user acts as a role, its own principal and those of its other roles. Their denials still apply. So do
    /// those for the name that an end user has in SQL.
    pub restricted_as: Vec<String>,
    /// False if the user acts as a role, and is not or no longer allowed to.
    pub is_allowed: bool,
}

impl Roles {
    pub fn of_user(state: &Arc<AccessState>, user: &str, groups: &[String]) -> Self {
        let names = state.roles_of(user, groups);
        let principals = names.iter().map(|role| Acl::principal_of(role)).collect();
        // The holder of a JWT is `jwt::ada` here, but has the short name `ada` in SQL.
        let short_name = short_name(user).filter(|name| !names.contains(*name));
        let restricted_as = short_name.into_iter().map(Acl::principal_of).collect();
        Self { made_in: Arc::downgrade(state), names, principals, restricted_as, is_allowed: true }
    }

    /// The roles that apply while `user` acts as `role`. An administrator may act as any role or user.
    pub fn acting(state: &Arc<AccessState>, user: &str, groups: &[String], is_administrator: bool, role: &str) -> Self {
        let acted = Self::of_user(state, role, &[]);
        if is_administrator {
            return Self { is_allowed: state.knows(role), ..acted };
        }

        let own = state.roles_of(user, groups);
        let others = own.iter().filter(|other| *other != role && !acted.names.contains(*other));
        let restricted_as =
            others.map(String::as_str).chain([user]).chain(short_name(user)).map(Acl::principal_of).collect();
        Self { restricted_as, is_allowed: own.contains(role), ..acted }
    }

    pub fn are_of(&self, state: &Arc<AccessState>) -> bool {
        self.made_in.as_ptr() == Arc::as_ptr(state)
    }
}
