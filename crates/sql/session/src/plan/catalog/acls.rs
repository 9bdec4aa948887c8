//! The system table `daybook.acls`, which lists the access rules (Kafka's ACLs). A user without DESCRIBE on the cluster
//! sees only the rules that allow something to that user.

use daybook_auth::{Acl, Operation, Permission, Resource};

use super::system_table::{SystemTable, text, texts};
use crate::authorize::privileges::Privileges;

pub(super) fn acls(privileges: &Privileges) -> SystemTable {
    let fields = ["principal", "permission", "operation", "resource_type", "pattern", "name", "host"].map(text);
    let identity = privileges.identity.clone();
    SystemTable::new(fields.into(), move || {
        let sees_all = identity.allows(Operation::Describe, Resource::CLUSTER);
        let mut own: Vec<_> = identity.roles().iter().map(|role| Acl::principal_of(role)).collect();
        own.extend([identity.principal(), "User:*"].map(str::to_owned));
        let is_own = |acl: &Acl| acl.permission == Permission::Allow && own.contains(&acl.principal);
        let row = |acl: &Acl| {
            let Acl { principal, permission, operation, resource_type, pattern, name, host } = acl;
            [principal.as_str(), permission.name(), operation.name(), resource_type.name(), pattern.name(), name, host]
                .map(texts)
                .to_vec()
        };
        Ok(identity.access().state().acls().filter(|acl| sees_all || is_own(acl)).map(row).collect())
    })
}
