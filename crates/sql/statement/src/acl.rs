//! `CREATE ACL` and `DROP ACL`, which name exactly one access rule. Unlike GRANT, they can deny and can name a host.
//!
//! ```sql
//! { CREATE | DROP } ACL { ALLOW | DENY } operation ON type [PREFIX] 'name' TO user [FROM HOST 'address']
//! ```

use std::str::FromStr;

use daybook_auth::{AccessRefusal, Acl, PatternType, Resource, ResourceType};
use daybook_query::SqlError;
use daybook_text::TokenCursor;

use super::grant::name;

#[derive(Clone, Debug)]
pub struct AclStatement {
    pub drops: bool,
    pub rule: Acl,
}

impl AclStatement {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let drops = words.identifier()? == "drop";
        words.expect("ACL")?;
        let permission = keyword(&mut words)?;
        let operation = keyword(&mut words)?;
        words.expect("ON")?;
        let resource_type = keyword(&mut words)?;
        let pattern = if words.accept(&["PREFIX"]) { PatternType::Prefixed } else { PatternType::Literal };
        let is_cluster = resource_type == ResourceType::Cluster && words.sees(&["TO"]);
        let resource = if is_cluster { Resource::CLUSTER.name.to_owned() } else { words.string()? };

        words.expect("TO")?;
        let user = if words.accept(&["PUBLIC"]) {
            "*".to_owned()
        } else if words.accept(&["ANONYMOUS"]) {
            "ANONYMOUS".to_owned()
        } else {
            name(&mut words)?
        };
        let host = if words.accept(&["FROM", "HOST"]) { words.string()? } else { "*".to_owned() };
        words.expect_end()?;

        let principal = Acl::principal_of(&user);
        Ok(Self { drops, rule: Acl { resource_type, pattern, name: resource, principal, host, operation, permission } })
    }
}

fn keyword<T: FromStr<Err = AccessRefusal>>(words: &mut TokenCursor<'_>) -> Result<T, SqlError> {
    let at = words.position();
    words.identifier()?.parse().map_err(|error: AccessRefusal| SqlError::syntax(error.to_string()).at(at))
}
