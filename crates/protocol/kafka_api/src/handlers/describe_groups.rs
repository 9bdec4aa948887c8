//! DescribeGroups: the state and members of groups.
//!
//! A group that has committed offsets but is unknown to the coordinator is Empty. A group without offsets either is
//! Dead; newer clients receive an error that it does not exist (KIP-1043).

use std::collections::HashSet;

use daybook_auth::{Operation, Resource};
use daybook_groups::{GroupDescription, GroupError, GroupKind, GroupState, MemberDescription};

use super::member_ref::{group_id, instance_text, member_text};
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use crate::wire::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use crate::wire::text;

/// From this version on a missing group is an error.
const NOT_FOUND_VERSION: i16 = 6;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    // Each group is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    let groups = request.groups.iter().filter(|asked| seen.insert(*asked)).map(|asked| {
        if let Err(denied) = caller.check(Operation::Describe, Resource::group(asked)) {
            return failed(denied).with_group_id(asked.clone());
        }
        let id = group_id(asked);
        if let Ok(Some(listed)) = broker.coordinator().and_then(|coordinator| coordinator.listed(&id))
            && listed.kind != GroupKind::Classic
        {
            return of_another_kind(caller.version).with_group_id(asked.clone());
        }
        let known = broker.coordinator().and_then(|coordinator| coordinator.describe(&id));
        let offsets_type = || broker.shards.of_group(&id).group_offsets(&id).map(|offsets| offsets.protocol_type);
        let group = describe(caller.version, known, offsets_type).with_group_id(asked.clone());
        let shows_operations = request.include_authorized_operations && group.error_code == 0;
        group.with_authorized_operations(caller.authorized_operations(shows_operations, Resource::group(asked)))
    });
    DescribeGroupsResponse::default().with_groups(groups.collect())
}

/// `offsets_type`: the protocol type of a group that has offsets.
fn describe(
    version: i16,
    known: Result<Option<GroupDescription>, GroupError>,
    offsets_type: impl FnOnce() -> Option<String>,
) -> DescribedGroup {
    match known {
        Err(error) => failed(error_code::of_group(error)),
        Ok(Some(group)) => described(&group),
        Ok(None) => match offsets_type() {
            Some(protocol_type) => DescribedGroup::default()
                .with_group_state(text(GroupState::Empty.as_str()))
                .with_protocol_type(text(protocol_type)),
            None if version < NOT_FOUND_VERSION => {
                DescribedGroup::default().with_group_state(text(GroupState::Dead.as_str()))
            }
            None => failed(ErrorCode::GroupIdNotFound)
                .with_group_state(text(GroupState::Dead.as_str()))
                .with_error_message(Some(text("the group has neither members nor committed offsets"))),
        },
    }
}

/// This API treats a consumer group (KIP-848) or a streams group as missing.
fn of_another_kind(version: i16) -> DescribedGroup {
    let dead = text(GroupState::Dead.as_str());
    if version < NOT_FOUND_VERSION {
        return DescribedGroup::default().with_group_state(dead);
    }
    failed(ErrorCode::GroupIdNotFound)
        .with_group_state(dead)
        .with_error_message(Some(text("the group is not a classic group")))
}

fn described(group: &GroupDescription) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(group.state.as_str()))
        .with_protocol_type(text(&*group.protocol_type))
        .with_protocol_data(text(group.protocol_name.as_deref().unwrap_or_default()))
        .with_members(group.members.iter().map(member).collect())
}

fn member(member: &MemberDescription) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(member_text(&member.member))
        .with_group_instance_id(instance_text(member.instance.as_ref()))
        .with_client_id(text(&*member.client_id))
        .with_client_host(text(&*member.client_host))
        .with_member_metadata(member.metadata.clone())
        .with_member_assignment(member.assignment.clone())
}

fn failed(error: ErrorCode) -> DescribedGroup {
    DescribedGroup::default().with_error_code(error_code::code(Some(error)))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("groups", List(&Text)), since(3, "include_authorized_operations", Fixed(1))]
};

#[cfg(test)]
mod tests;
