//! Code shared by the ACL requests, which are answered as by a Kafka broker without an authorizer.

use crate::error_code::{self, ErrorCode};
use crate::wire::{StrBytes, text};

/// The error code and message for every ACL and filter.
pub(super) fn security_disabled() -> (i16, Option<StrBytes>) {
    let message = "Daybook does not support ACLs yet; every client has full access";
    (error_code::code(Some(ErrorCode::SecurityDisabled)), Some(text(message)))
}

/// The fields of an ACL, and of a filter for ACLs.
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
