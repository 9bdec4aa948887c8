//! Handles Kafka's LeaveGroup request. A member of a classic group sends it when it stops, so that the others get its
//! partitions without waiting for a timeout. An administrator can also remove members with it.

use daybook_groups::{GroupError, Leaver, Left};

use super::member_ref::{group_id, instance_id, instance_text, member_id, member_text};
use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::wire::messages::leave_group_request::MemberIdentity;
use crate::wire::messages::leave_group_response::MemberResponse;
use crate::wire::messages::{LeaveGroupRequest, LeaveGroupResponse};

/// From this version on a request can remove several members, and static members by instance id (KIP-345).
const SEVERAL_MEMBERS_VERSION: i16 = 3;

/// The dispatcher has already checked the right READ on the group.
pub(super) async fn handle(broker: &Broker, caller: &Caller, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let leavers = leavers(caller.version, &request);
    let left = async { broker.coordinator()?.leave(&group_id(&request.group_id), &leavers).await }.await;
    answer(caller.version, left)
}

fn leavers(version: i16, request: &LeaveGroupRequest) -> Vec<Leaver> {
    if version < SEVERAL_MEMBERS_VERSION {
        return vec![Leaver { member: member_id(&request.member_id), instance: None }];
    }
    let leaver = |member: &MemberIdentity| Leaver {
        member: member_id(&member.member_id),
        instance: instance_id(member.group_instance_id.as_ref()),
    };
    request.members.iter().map(leaver).collect()
}

fn answer(version: i16, left: Result<Vec<Left>, GroupError>) -> LeaveGroupResponse {
    let response = LeaveGroupResponse::default();
    match left {
        Err(error) => response.with_error_code(code(Err(error))),
        Ok(left) if version < SEVERAL_MEMBERS_VERSION => {
            // The request had one member, so there is one result.
            response.with_error_code(left.first().map_or(0, |left| code(left.outcome)))
        }
        Ok(left) => response.with_members(left.iter().map(member).collect()),
    }
}

fn member(left: &Left) -> MemberResponse {
    MemberResponse::default()
        .with_member_id(member_text(&left.member))
        .with_group_instance_id(instance_text(left.instance.as_ref()))
        .with_error_code(code(left.outcome))
}

fn code(outcome: Result<(), GroupError>) -> i16 {
    error_code::code(outcome.err().map(error_code::of_group))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        between(0, 2, "member_id", Text),
        since(
            3,
            "members",
            List(&Struct(&[
                since(3, "member_id", Text),
                since(3, "group_instance_id", Text),
                since(5, "reason", Text),
            ])),
        ),
    ]
};

#[cfg(test)]
mod tests;
