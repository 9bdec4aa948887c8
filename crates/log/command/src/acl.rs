//! Access rules in Kafka's ACL model, and the command that changes them. A rule allows or denies one operation to one
//! user or role, for example "`User:ann` may `READ` the topics whose names begin with `orders`". All protocols use
//! these rules.
//!
//! The codes are those of Kafka's protocol, and are also disk format. Codes from 100 are Daybook's own.
//!
//! A `Category` is the event streams whose names have the same text before the first hyphen. A `Subject` belongs to the
//! schema registry.

use std::fmt;
use std::net::IpAddr;

use daybook_types::codec::Codec;

use crate::AccessRefusal;
use crate::declare::EstimatedSize;

const TEXT_BYTES_MAX: usize = 1024;

macro_rules! coded {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[derive(daybook_types::codec::Codec)]
        #[codec(closed)]
        pub enum $type {
            $($variant = $code,)*
        }

        impl $type {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn code(self) -> u8 {
                self as u8
            }

            pub fn from_code(code: u8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.code() == code)
            }

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        /// Ignores case, and accepts `-` for `_`.
        impl std::str::FromStr for $type {
            type Err = AccessRefusal;

            fn from_str(text: &str) -> Result<Self, AccessRefusal> {
                let normal = |name: &str| name.replace('-', "_").to_ascii_lowercase();
                Self::ALL.iter().copied().find(|value| normal(value.name()) == normal(text)).ok_or_else(|| {
                    AccessRefusal::Invalid { reason: format!("{text:?} is not one of {}", [$($name),*].join(", ")) }
                })
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

pub(crate) use coded;

coded! {
    /// What a client does with a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// Rules for `DelegationToken` and `User` are stored for Kafka's tools and have no effect. `View` is any SQL table or view.
    ResourceType {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional_id",
        DelegationToken = 6 "delegation_token",
        User = 7 "user",
        Category = 100 "category",
        View = 101 "view",
        Subject = 110 "subject",
        Sink = 120 "sink",
        Secret = 121 "secret",
    }
}

coded! {
    /// How the name in a rule is compared with the name of a resource.
    PatternType {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

coded! {
    /// A rule that denies overrides all rules that allow.
    Permission {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

/// One access rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub struct Acl {
    pub resource_type: ResourceType,
    pub pattern: PatternType,
    /// The literal name `*` means all resources of the type.
    pub name: String,
    /// `User:NAME`, or `User:*` for all users.
    pub principal: String,
    /// The IP address of the client, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// Removes rules and then creates rules, all or none. Removing a missing rule or creating an existing one has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct AlterAcls {
    pub remove: Vec<Acl>,
    pub create: Vec<Acl>,
}

impl Acl {
    /// The name of the only resource of the type `Cluster`.
    pub const CLUSTER_NAME: &str = "kafka-cluster";

    /// The principal of the user with this name.
    pub fn principal_of(user: &str) -> String {
        format!("User:{user}")
    }

    /// Refuses a malformed rule. A new rule must also pass `Access::check_new_rule`.
    pub fn validate(&self) -> Result<(), AccessRefusal> {
        let reason = if [&self.name, &self.principal, &self.host].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            format!("a name in a rule may have at most {TEXT_BYTES_MAX} bytes")
        } else if self.name.is_empty() {
            "the resource name is empty; use * for all resources".to_owned()
        } else if self.resource_type == ResourceType::Cluster && !self.covers(Self::CLUSTER_NAME) {
            format!("the name of the cluster resource is {}, not {:?}", Self::CLUSTER_NAME, self.name)
        } else if self.principal.strip_prefix("User:").is_none_or(str::is_empty) {
            format!("the principal {:?} does not have the form User:NAME", self.principal)
        } else if self.host != "*" && self.host.parse::<IpAddr>().is_err() {
            format!("the host {:?} is neither an IP address nor *", self.host)
        } else {
            return Ok(());
        };
        Err(AccessRefusal::Invalid { reason })
    }

    /// Whether the rule applies to the resource of its type that has this name.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == "*",
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, pattern, name, principal, host, operation, permission } = self;
        let prefix = if *pattern == PatternType::Prefixed { " prefix" } else { "" };
        write!(f, "{permission} {} {operation} on {resource_type}{prefix} {name:?}", principal.escape_debug())?;
        if host == "*" { Ok(()) } else { write!(f, " from {host}") }
    }
}

impl EstimatedSize for AlterAcls {
    fn bytes(&self) -> usize {
        self.remove
            .iter()
            .chain(&self.create)
            .map(|acl| acl.name.len() + acl.principal.len() + acl.host.len() + 16)
            .sum()
    }
}
