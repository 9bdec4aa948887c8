//! Converts a consumer group (KIP-848) into the records that the log stores, and back: one for the group, and one for
//! each member.
//!
//! Everything except the timers is stored. So after a restart or a change of leader, the members keep their partitions,
//! and a rebalance continues where it was interrupted.
//!
//! `ConsumerGroup` (`consumer.rs`) is the state machine of one group, and `changes` tells the coordinator which records
//! to write. `epoch` increases when members, subscriptions or `topics` change, and `target_epoch` is the one for which
//! the assignment was last computed. `restore` derives the rest from the members: `holders`, which says who has each
//! partition, and `regexes`, the topics that match subscribed expressions. `to_revoke` has the partitions that a member
//! must give up within its rebalance timeout. A `classic` member uses Kafka's older group protocol, which has other
//! timers.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;
use daybook_types::codec::{DecodeError, Writer};

use super::member::Member;
use super::{ConsumerGroup, Timer};
use crate::assignment::Topics;
use crate::classic::duration_ms;
use crate::ident::{MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{CONSUMER, Changes, Records, Storable, record};

impl Storable for ConsumerGroup {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(CONSUMER);
        out.put(&self.epoch);
        out.put(&self.target_epoch);
        out.put(&self.topics);
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        self.members.get(id).map(|member| record(|out| out.put(member)))
    }
}

impl ConsumerGroup {
    /// The stored group. Every timeout starts at `now`.
    pub(crate) fn restore(
        id: GroupId,
        records: &Records,
        settings: Arc<Settings>,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) -> Result<Self, DecodeError> {
        let mut group = Self::new(id, settings, now);
        records.read_state(|from| {
            group.epoch = from.get()?;
            group.target_epoch = from.get()?;
            group.topics = from.get()?;
            Ok(())
        })?;
        for mut member in records.read_members(|id, member: Member| Member { id, ..member })? {
            if let Some(regex) = &member.subscription.regex {
                group.regexes.add(regex, topics).map_err(|_| DecodeError::Malformed)?;
            }
            member.subscription = group.shared_subscription(Arc::default(), (*member.subscription).clone());
            group.holders.extend(member.holds().map(|partition| (*partition, member.id.clone())));
            let session_timeout_ms =
                member.classic.as_ref().map_or(member.session_timeout_ms, |side| duration_ms(side.session_timeout_ms));
            group.timers.set(Timer::Session(member.id.clone()), now.plus(session_timeout_ms));
            if !member.to_revoke.is_empty() && member.classic.is_none() {
                group.timers.set(Timer::Rebalance(member.id.clone()), now.plus(member.rebalance_timeout_ms));
            }
            group.insert_member(member);
        }
        Ok(group)
    }
}
