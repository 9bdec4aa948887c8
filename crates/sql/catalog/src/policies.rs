//! How row security is stored in the definitions. A row policy is a condition that limits the rows which a role can
//! read or write. It applies only if the relation has `ENABLE ROW LEVEL SECURITY`, and to the owner only with `FORCE`.
//!
//! The two switches are properties of the relation. The roles of a policy are grants on it, so that they go with a deleted role.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view: its `CREATE` statement, and
//! *properties*, which are keys and values beside it. Each policy is a definition of its own.

use daybook_handle::Definition;
use daybook_query::CreatePolicy;
use daybook_text::quote_identifier;

/// The property that `ENABLE ROW LEVEL SECURITY` sets.
pub const ROW_SECURITY_KEY: &str = "row_security";
/// The property that `FORCE ROW LEVEL SECURITY` sets.
pub const FORCED_ROW_SECURITY_KEY: &str = "forced_row_security";

/// Whether the policies of the relation are in effect.
pub fn has_row_security(relation: &Definition) -> bool {
    relation.properties.contains_key(ROW_SECURITY_KEY)
}

/// Whether the policies, if they are in effect, also apply to the owner of the relation.
pub fn has_forced_row_security(relation: &Definition) -> bool {
    relation.properties.contains_key(FORCED_ROW_SECURITY_KEY)
}

/// The statement with the roles that `stored` has now.
pub(crate) fn shown(policy: &CreatePolicy, stored: &Definition) -> String {
    let roles = stored.grants.keys().map(|role| role.name().map_or_else(|| "PUBLIC".to_owned(), quote_identifier));
    policy.text(&Vec::from_iter(roles.chain(stored.grants.is_empty().then(|| "NONE".to_owned()))))
}
