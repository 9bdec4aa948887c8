//! Names the thing that a request acts on, such as the topic `orders` or the group `billing`.
//!
//! Access rules are matched against this type and name, and audit records contain them. Besides Kafka's types of
//! resources, there are types for event categories, SQL views, schema subjects, sinks, secrets and users.
//!
//! A *category* is a group of event streams, such as `order` for `order-17`. A *sink* is a job that sends rows to
//! another system. `View` also stands for SQL tables.

use std::fmt;

use daybook_command::{Acl, Operation, PatternType, Permission, ResourceType};

/// A resource by name. It need not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource<'a> {
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl Resource<'static> {
    pub const CLUSTER: Self = Self { resource_type: ResourceType::Cluster, name: Acl::CLUSTER_NAME };
}

impl<'a> Resource<'a> {
    pub fn topic(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Topic, name }
    }

    pub fn group(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Group, name }
    }

    pub fn transactional_id(name: &'a str) -> Self {
        Self { resource_type: ResourceType::TransactionalId, name }
    }

    pub fn category(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Category, name }
    }

    pub fn view(name: &'a str) -> Self {
        Self { resource_type: ResourceType::View, name }
    }

    pub fn subject(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Subject, name }
    }

    pub fn sink(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Sink, name }
    }

    /// An environment variable or a file that an option of a sink names.
    pub fn secret(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Secret, name }
    }

    pub fn user(name: &'a str) -> Self {
        Self { resource_type: ResourceType::User, name }
    }

    /// The rule that allows `user` an operation on exactly this resource, from every host.
    pub fn allow(self, user: &str, operation: Operation) -> Acl {
        Acl {
            resource_type: self.resource_type,
            pattern: PatternType::Literal,
            name: self.name.to_owned(),
            principal: Acl::principal_of(user),
            host: "*".to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    /// The operations that exist for this type of resource (KIP-430).
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self.resource_type {
            ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
            ResourceType::Category => &[Read, Write, Create, Delete, Alter, Describe],
            ResourceType::Subject => &[Read, Write, Delete, AlterConfigs],
            ResourceType::Secret => &[Read],
            ResourceType::View | ResourceType::Sink => &[Read, Create, Delete, Alter, Describe],
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.resource_type {
            ResourceType::Cluster => f.write_str("the cluster"),
            other => write!(f, "{other} {:?}", self.name),
        }
    }
}
