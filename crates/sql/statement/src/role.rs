//! CREATE, ALTER and DROP for roles and users. A role with LOGIN is a user, and one with SUPERUSER is an administrator.

use std::fmt;

use daybook_auth::Limit;
use daybook_query::{RoleName, SqlError};
use daybook_text::TokenCursor;

use super::grant::{list, name};
use super::role_limit::{changed_limits, limit_value};

/// Options that describe every role, so that they change nothing.
const DEFAULTS: &[&str] = &["INHERIT", "NOCREATEDB", "NOCREATEROLE", "NOREPLICATION", "NOBYPASSRLS"];

#[derive(Clone, Debug)]
pub enum RoleStatement {
    Create { name: RoleName, if_not_exists: bool, options: RoleOptions },
    Alter { name: RoleName, options: RoleOptions },
    Drop { if_exists: bool, names: Vec<String> },
}

/// `None` means that the statement does not have the option.
#[derive(Clone, Debug, Default)]
pub struct RoleOptions {
    pub can_log_in: Option<bool>,
    pub is_administrator: Option<bool>,
    pub password: Option<Password>,
    /// The roles of which the new one becomes a member.
    pub roles: Vec<String>,
    pub members: Vec<RoleName>,
    /// A limit without a value is reset.
    pub limits: Vec<(Limit, Option<u64>)>,
}

/// `None` is `PASSWORD NULL`.
#[derive(Clone)]
pub struct Password(pub Option<String>);

impl RoleStatement {
    /// Whether the words are a statement about a role.
    pub fn begins(words: &TokenCursor<'_>) -> bool {
        let mut words = words.clone();
        words.accept_any(&["CREATE", "ALTER", "DROP"]) && words.accept_any(&["ROLE", "USER"])
    }

    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let verb = words.identifier()?;
        let is_user = words.identifier()? == "user";
        if verb == "drop" {
            let if_exists = words.accept(&["IF", "EXISTS"]);
            let names = list(&mut words, name)?;
            return words.expect_end().map(|()| Self::Drop { if_exists, names });
        }

        let if_not_exists = verb == "create" && words.accept(&["IF", "NOT", "EXISTS"]);
        let name = RoleName::parse(&mut words)?;
        let mut options = RoleOptions::parse(words, verb == "create")?;
        if verb == "alter" {
            return Ok(Self::Alter { name, options });
        }
        options.can_log_in.get_or_insert(is_user);
        Ok(Self::Create { name, if_not_exists, options })
    }

    pub fn has_password(&self) -> bool {
        matches!(self, Self::Create { options, .. } | Self::Alter { options, .. } if options.password.is_some())
    }
}

impl RoleOptions {
    fn parse(mut words: TokenCursor<'_>, is_new: bool) -> Result<Self, SqlError> {
        let mut options = Self::default();
        if !is_new && (words.sees(&["SET"]) || words.sees(&["RESET"])) {
            options.limits = changed_limits(&mut words)?;
            return words.expect_end().map(|()| options);
        }

        words.accept(&["WITH"]);
        while !words.is_end() {
            if words.accept(&["LOGIN"]) {
                options.can_log_in = Some(true);
            } else if words.accept(&["NOLOGIN"]) {
                options.can_log_in = Some(false);
            } else if words.accept(&["SUPERUSER"]) {
                options.is_administrator = Some(true);
            } else if words.accept(&["NOSUPERUSER"]) {
                options.is_administrator = Some(false);
            } else if words.accept(&["PASSWORD"]) || words.accept(&["ENCRYPTED", "PASSWORD"]) {
                options.password = Some(password(&mut words)?);
            } else if words.accept(&["CONNECTION", "LIMIT"]) {
                options.limits = vec![(Limit::Connections, Some(limit_value(Limit::Connections, &mut words)?))];
            } else if is_new && words.accept(&["IN", "ROLE"]) {
                options.roles = list(&mut words, name)?;
            } else if is_new && words.accept(&["ROLE"]) {
                options.members = RoleName::parse_list(&mut words)?;
            } else if !words.accept_any(DEFAULTS) {
                // The word is not quoted, because it can be a misplaced password.
                return Err(SqlError::unsupported("this option of a role is not supported")
                    .with_hint(
                        "use LOGIN, SUPERUSER, PASSWORD and CONNECTION LIMIT, and for a new role also IN ROLE and ROLE",
                    )
                    .at_byte(words.text, words.byte()));
            }
        }
        Ok(options)
    }
}

fn password(words: &mut TokenCursor<'_>) -> Result<Password, SqlError> {
    if words.accept(&["NULL"]) {
        return Ok(Password(None));
    }
    let not_text = SqlError::syntax("a password must be a string in single quotes").at_byte(words.text, words.byte());
    words.string().map(|text| Password(Some(text))).map_err(|_| not_text)
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}
