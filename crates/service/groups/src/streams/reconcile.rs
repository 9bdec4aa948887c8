//! Moves tasks between the members of a Kafka Streams group (KIP-1071), so that no task runs twice.
//!
//! The *target assignment* says which member should have which task in the end. It is computed again when the members
//! or the tasks have changed. Each heartbeat then moves its sender towards the target: the member first gives up the
//! tasks that it loses, and gets a new task only when its previous holder has given it up.
//!
//! `StreamsGroup` (in `streams.rs`) is one such group, as its coordinator keeps it in memory. A new assignment is due
//! while its `epoch` differs from `target_epoch`. `resolved` is the application's topology matched with the existing
//! topics, which gives the number of tasks of each subtopology. `endpoints` caches which instance has which partitions,
//! and `None` clears that cache. `changes.all` makes the coordinator store the whole group again.
//!
//! A member *holds* its `assigned` tasks, and also those that it was told to give up (`to_revoke`), until it no longer
//! reports them as `owned`. If that takes too long, `Timer::Rebalance` fires.

use std::collections::BTreeMap;

use tracing::info;

use super::member::Held;
use super::{Role, StreamsConfigs, StreamsGroup, Task, Tasks, Timer, assignor};
use crate::assignment::Topics;
use crate::ident::{MemberId, MonotonicMs};

impl StreamsGroup {
    /// Starts a new epoch if the tasks or the number of standbys changed.
    pub(super) fn update_tasks(&mut self, configs: &StreamsConfigs, topics: &dyn Topics, now: MonotonicMs) {
        if self.resolved.version != Some(topics.version()) {
            self.resolved = self.topology.resolve(topics);
            self.endpoints = None;
        }
        // A new group gets no tasks during its initial delay, in which it waits for further members.
        self.gathering_since.take_if(|since| since.plus(configs.initial_rebalance_delay_ms) <= now);
        let task_counts = if self.gathering_since.is_some() { &BTreeMap::new() } else { &self.resolved.task_counts };
        if *task_counts != self.task_counts || configs.standby_replicas != self.standby_replicas {
            self.task_counts = task_counts.clone();
            self.standby_replicas = configs.standby_replicas;
            // The new tasks are assigned at once, without the usual pause between two assignments.
            self.target_made_at = None;
            self.bump_epoch();
        }
    }

    /// Computes the target assignment for the group epoch, unless the last one is too recent.
    pub(super) fn maybe_make_target(&mut self, now: MonotonicMs) {
        let is_recent =
            self.target_made_at.is_some_and(|at| now < at.plus(self.settings.consumer.assignment_interval_ms));
        if self.epoch == self.target_epoch || (is_recent && self.members.len() > 1) {
            return;
        }
        let mut stateful = Vec::new();
        let mut stateless = Vec::new();
        for (id, count) in &self.task_counts {
            let has_state = self.topology.0.get(id).is_some_and(|part| !part.changelogs.is_empty());
            let tasks = if has_state { &mut stateful } else { &mut stateless };
            tasks.extend((0..*count).map(|partition| Task { subtopology: id.clone(), partition }));
        }
        let members: Vec<_> = self.members.values().collect();
        let targets = assignor::assign(&members, &stateful, &stateless, self.standby_replicas);
        for (member, target) in self.members.values_mut().zip(targets) {
            member.target = target;
        }
        self.target_epoch = self.epoch;
        self.target_made_at = Some(now);
        self.changes.all = true;
        info!(group = %self.id, epoch = %self.epoch, members = self.members.len(), "new target assignment");
    }

    /// The member first releases what is not in its target. It then receives the target's epoch, and each task as soon as
    /// that task is free. A member that does not report its tasks is assumed to own all that it holds.
    pub(super) fn reconcile(&mut self, id: &MemberId, owned: Option<&Tasks>, now: MonotonicMs) {
        let Some(member) = self.members.get_mut(id) else { return };
        let owns_any =
            |tasks: &BTreeMap<Task, Held>| tasks.keys().any(|task| owned.is_none_or(|owned| owned.contains_key(task)));
        if member.is_reconciled_to(self.target_epoch) || owns_any(&member.to_revoke) {
            return;
        }
        self.endpoints = None;
        member.to_revoke =
            member.assigned.extract_if(.., |task, held| member.target.get(task) != Some(&held.role)).collect();
        if owns_any(&member.to_revoke) {
            return self.timers.set(Timer::Rebalance(id.clone()), now.plus(member.rebalance_timeout_ms));
        }
        member.to_revoke.clear();
        self.timers.cancel(&Timer::Rebalance(id.clone()));
        if member.epoch != self.target_epoch {
            member.previous_epoch = std::mem::replace(&mut member.epoch, self.target_epoch);
        }
        let mut free = member.target.clone();
        let process = member.process.clone();
        for holder in self.members.values() {
            for (task, held) in holder.holds() {
                // A process has one state directory, so it can hold a task only once. Other processes matter only if
                // both would run the task as active.
                if holder.process == process || (held.role == Role::Active && free.get(task) == Some(&Role::Active)) {
                    free.remove(task);
                }
            }
        }
        if let Some(member) = self.members.get_mut(id) {
            member
                .assigned
                .extend(free.into_iter().map(|(task, role)| (task, Held { role, since: self.target_epoch })));
        }
    }
}
