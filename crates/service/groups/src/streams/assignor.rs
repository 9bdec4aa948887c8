//! Divides the tasks of a Kafka Streams application among its members (KIP-1071).
//!
//! A *task* processes one partition number of its input topics. A member is a thread, and a *process* is an instance of
//! the application. One member runs a task as *active*, and others can keep a copy of its state as a *standby*. Moving
//! a task with state is expensive, so the assignor is *sticky*: it prefers to leave tasks where they are.
//!
//! The numbers of active tasks of any two members differ by at most one, and so do their numbers of stateful active tasks.
//! Within that limit, a task stays with its member, or else moves to a process that has its state. Each standby of a task
//! is in another process than the task and its other standbys.

use std::collections::HashMap;

use super::{Member, Role, Task, Tasks};

/// The new target of each of `members`, in order. There are fewer standbys than requested if there are too few processes.
pub(super) fn assign(members: &[&Member], stateful: &[Task], stateless: &[Task], standbys: u64) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(members);
    plan.place_active(stateful);
    plan.place_active(stateless);
    plan.place_standbys(stateful, usize::try_from(standbys).unwrap_or(usize::MAX).min(plan.threads.len() - 1));
    plan.targets
}

/// Members and processes are identified by their index.
struct Plan<'a> {
    process_of: Vec<usize>,
    /// The members of each process.
    threads: Vec<Vec<usize>>,
    /// The number of tasks of each process.
    process_load: Vec<usize>,
    previous: HashMap<&'a Task, Vec<(usize, Role)>>,
    /// The processes that have each task so far.
    placed: HashMap<&'a Task, Vec<usize>>,
    targets: Vec<Tasks>,
}

#[derive(Clone, Copy)]
enum Preference {
    SameMember,
    ProcessWithState,
    AnyMember,
}

impl<'a> Plan<'a> {
    fn new(members: &[&'a Member]) -> Self {
        let mut process_of = Vec::new();
        let mut threads = Vec::new();
        let mut processes = HashMap::new();
        let mut previous: HashMap<_, Vec<_>> = HashMap::new();
        for (index, member) in members.iter().enumerate() {
            let process = *processes.entry(&member.process).or_insert(threads.len());
            threads.resize(processes.len(), Vec::new());
            threads[process].push(index);
            process_of.push(process);
            for (task, role) in &member.target {
                previous.entry(task).or_default().push((index, *role));
            }
        }
        let process_load = vec![0; threads.len()];
        let targets = vec![Tasks::new(); members.len()];
        Self { process_of, threads, process_load, previous, placed: HashMap::new(), targets }
    }

    fn place_active(&mut self, tasks: &'a [Task]) {
        let total = self.placed.len() + tasks.len();
        let quota = total / self.targets.len();
        // This many more members may exceed the quota by one task.
        let mut spare = total % self.targets.len() - self.targets.iter().filter(|target| target.len() > quota).count();
        let mut left: Vec<&Task> = tasks.iter().collect();
        // In this order, a member that keeps only some of its tasks keeps some of each subtopology.
        left.sort_by_key(|task| task.partition);
        for preference in [Preference::SameMember, Preference::ProcessWithState, Preference::AnyMember] {
            left.retain(|task| {
                let Some(member) = self.place(task, Role::Active, preference, quota + spare.min(1)) else {
                    return true;
                };
                spare -= usize::from(self.targets[member].len() > quota);
                false
            });
            // In this order, the remaining tasks of each subtopology go to different members.
            left.sort();
        }
    }

    fn place_standbys(&mut self, tasks: &'a [Task], standbys: usize) {
        let quota = (self.placed.len() + tasks.len() * standbys).div_ceil(self.targets.len());
        let mut left: Vec<&Task> = tasks.iter().flat_map(|task| std::iter::repeat_n(task, standbys)).collect();
        for (preference, load_max) in [
            (Preference::SameMember, quota),
            (Preference::ProcessWithState, quota),
            (Preference::AnyMember, usize::MAX),
        ] {
            left.retain(|task| self.place(task, Role::Standby, preference, load_max).is_none());
        }
    }

    /// Gives the task to the least loaded of the preferred members that have fewer than `load_max` tasks, and returns that member.
    fn place(&mut self, task: &'a Task, role: Role, preference: Preference, load_max: usize) -> Option<usize> {
        let previous = self.previous.get(task).into_iter().flatten();
        let mut candidates: Vec<usize> = match preference {
            Preference::SameMember => previous.filter(|(_, had)| *had == role).map(|(member, _)| *member).collect(),
            Preference::ProcessWithState => {
                previous.flat_map(|(member, _)| &self.threads[self.process_of[*member]]).copied().collect()
            }
            Preference::AnyMember => (0..self.targets.len()).collect(),
        };
        let taken = self.placed.get(task).map_or(&[][..], Vec::as_slice);
        candidates
            .retain(|member| self.targets[*member].len() < load_max && !taken.contains(&self.process_of[*member]));
        let member = candidates.into_iter().min_by_key(|member| {
            let process = self.process_of[*member];
            (self.targets[*member].len(), self.process_load[process] * self.targets.len() / self.threads[process].len())
        })?;
        self.targets[member].insert(task.clone(), role);
        self.process_load[self.process_of[member]] += 1;
        self.placed.entry(task).or_default().push(self.process_of[member]);
        Some(member)
    }
}
