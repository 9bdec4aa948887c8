//! Groups the tasks of a Kafka Streams client in the form that the responses of StreamsGroupHeartbeat and
//! StreamsGroupDescribe need. A task is one partition number of one *subtopology*, which is a part of the application.
//! The responses list the numbers for each subtopology.

use std::collections::BTreeMap;

use daybook_groups::streams::{Role, Tasks};

/// The partitions of the tasks that have the role `wanted`, by the id of their subtopology.
pub(super) fn by_subtopology(tasks: &Tasks, wanted: Role) -> BTreeMap<&str, Vec<i32>> {
    let mut partitions: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (task, _) in tasks.iter().filter(|(_, role)| **role == wanted) {
        partitions.entry(&task.subtopology).or_default().push(task.partition);
    }
    partitions
}
