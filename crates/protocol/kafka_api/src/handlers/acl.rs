//! What the handlers of CreateAcls, DescribeAcls and DeleteAcls share. An ACL is an access rule, such as "the user
//! `shop` may write the topic `orders`".
//!
//! This file converts Kafka's numeric codes for the fields of a rule, and finds the rules that match a filter in a
//! request.

use daybook_auth::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::broker::Broker;
use crate::error_code::ErrorCode;
use crate::refusal::Refusal;
use crate::wire::StrBytes;

/// In a filter, matches every value of its field.
const ANY: i8 = 1;
/// As the pattern type of a filter, matches every ACL that applies to the name.
const MATCH: i8 = 2;

/// Kafka's `AclBindingFilter`. A text that is `None` matches every value.
pub(super) struct Filter {
    pub resource_type: i8,
    pub name: Option<StrBytes>,
    pub pattern: i8,
    pub principal: Option<StrBytes>,
    pub host: Option<StrBytes>,
    pub operation: i8,
    pub permission: i8,
}

/// Converts DescribeAcls' request or a filter of DeleteAcls, which have the same fields.
macro_rules! filter {
    ($asked:ident) => {
        super::acl::Filter {
            resource_type: $asked.resource_type_filter,
            name: $asked.resource_name_filter,
            pattern: $asked.pattern_type_filter,
            principal: $asked.principal_filter,
            host: $asked.host_filter,
            operation: $asked.operation,
            permission: $asked.permission_type,
        }
    };
}
pub(super) use filter;

impl Filter {
    /// The current ACLs that match. Fails if the filter has an unknown code.
    pub fn find(&self, broker: &Broker) -> Result<Vec<Acl>, Refusal> {
        check_enabled(broker)?;
        let resource_type = unless_any(self.resource_type, resource_type)?;
        let pattern = if self.pattern == MATCH { None } else { unless_any(self.pattern, pattern)? };
        let operation = unless_any(self.operation, operation)?;
        let permission = unless_any(self.permission, permission)?;
        let has_name = |acl: &Acl, name: &str| if self.pattern == MATCH { acl.covers(name) } else { acl.name == name };
        let matches = |acl: &&Acl| {
            resource_type.map_or(is_known_to_kafka(&acl.resource_type), |asked| asked == acl.resource_type)
                && pattern.is_none_or(|asked| asked == acl.pattern)
                && operation.is_none_or(|asked| asked == acl.operation)
                && permission.is_none_or(|asked| asked == acl.permission)
                && self.name.as_deref().is_none_or(|asked| has_name(acl, asked))
                && self.principal.as_deref().is_none_or(|asked| asked == acl.principal)
                && self.host.as_deref().is_none_or(|asked| asked == acl.host)
        };
        Ok(broker.access.state().acls().filter(matches).cloned().collect())
    }
}

/// A node without users is *open*: it enforces no rules, so it answers like a Kafka broker without an authorizer.
pub(super) fn check_enabled(broker: &Broker) -> Result<(), Refusal> {
    let message = "there are no users, so every client has full access; run `daybook user create NAME --admin` first";
    if broker.access.is_open() { Err(Refusal::new(ErrorCode::SecurityDisabled, message)) } else { Ok(()) }
}

/// Kafka's clients fail on a response with a resource type that they do not know.
fn is_known_to_kafka(resource_type: &ResourceType) -> bool {
    resource_type.code() <= ResourceType::User.code()
}

pub(super) fn resource_type(code: i8) -> Result<ResourceType, Refusal> {
    decode("resource type", code, |code| ResourceType::from_code(code).filter(is_known_to_kafka))
}

pub(super) fn pattern(code: i8) -> Result<PatternType, Refusal> {
    decode("pattern type", code, PatternType::from_code)
}

pub(super) fn operation(code: i8) -> Result<Operation, Refusal> {
    decode("operation", code, Operation::from_code)
}

pub(super) fn permission(code: i8) -> Result<Permission, Refusal> {
    decode("permission type", code, Permission::from_code)
}

fn decode<T>(what: &str, code: i8, from_code: fn(u8) -> Option<T>) -> Result<T, Refusal> {
    from_code(code.cast_unsigned())
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, format!("{code} is not a valid {what} of an ACL")))
}

fn unless_any<T>(code: i8, decode: fn(i8) -> Result<T, Refusal>) -> Result<Option<T>, Refusal> {
    (code != ANY).then(|| decode(code)).transpose()
}

/// The fields of an ACL, and of a filter for ACLs, in wire order. Requests are checked against these before they are
/// decoded.
pub(super) const FIELDS: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("resource_type", Fixed(1)),
        always("resource_name", Text),
        always("pattern_type", Fixed(1)),
        always("principal", Text),
        always("host", Text),
        always("operation", Fixed(1)),
        always("permission_type", Fixed(1)),
    ]
};
