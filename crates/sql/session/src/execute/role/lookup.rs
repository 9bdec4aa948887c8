//! Turns a role in a statement, such as the grantee of `GRANT`, into a name. `CURRENT_USER` and `SESSION_USER` are
//! replaced by the names that the session has.

use daybook_auth::AccessRefusal;
use daybook_query::{RoleName, SqlError};

use crate::authorize::privileges::Privileges;
use crate::context::client_connection::ClientConnection;
use crate::context::define_error::change_error;

/// `*` is PUBLIC.
pub(crate) fn role_named(privileges: &Privileges, client: &ClientConnection, name: &RoleName) -> String {
    let identity = &privileges.identity;
    let name = match name {
        RoleName::Named(name) => return name.clone(),
        RoleName::Current => identity.current_user(),
        RoleName::Session => identity.name(),
    };
    // A server is *open* while it has no users, and then nobody signs in. The name that the client has given is used
    // instead.
    let has_no_name = name.is_empty() || name == identity.name() && privileges.shared.access.is_open();
    if has_no_name { client.user.clone() } else { name.to_owned() }
}

pub(crate) fn unknown_role(name: &str) -> SqlError {
    change_error(&AccessRefusal::UnknownRole { name: name.to_owned() }.into())
}
