//! Explains Kafka's error codes in plain sentences.
//!
//! A name such as `TOPIC_AUTHORIZATION_FAILED` says little to a user. The command line and the status of sources and
//! sinks show these sentences instead of the name, or before it.
//!
//! [`ClientError`] (`error.rs`) is the error of every call of the Kafka client. Some variants have a code that a broker
//! has returned, and name what it concerns. The others, such as a lost connection, keep their usual text.

use super::{ClientError, KafkaCode};

impl ClientError {
    /// Describes the error for the status of a source or a sink. The name of the code follows the sentence, because the
    /// logs and the documentation of the other broker use that name.
    pub fn sentence_with_code(&self) -> String {
        match self.code() {
            Some(code) => format!("{} (Kafka error {code})", self.sentence()),
            None => self.sentence(),
        }
    }

    /// Describes the error with the meaning of its code instead of the name.
    pub fn sentence(&self) -> String {
        let (subject, code, message) = match self {
            Self::Topic { topic, code, message } => (format!("topic {topic}"), *code, message.as_deref()),
            Self::Partition { topic, partition, code, message } => {
                (format!("partition {partition} of topic {topic}"), *code, message.as_deref())
            }
            Self::Group { group, code, message } => (format!("group {group}"), *code, message.as_deref()),
            Self::Transaction { id, code } => (format!("transactional id {id}"), *code, None),
            Self::Request { api, code } => (format!("the request {api} failed"), *code, None),
            other => return other.to_string(),
        };

        let detail = message.filter(|text| !text.is_empty()).map(|text| format!(" ({text})")).unwrap_or_default();
        match (self, code) {
            (Self::Topic { .. } | Self::Partition { .. }, KafkaCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                format!("{subject} does not exist")
            }
            (Self::Topic { .. }, KafkaCode::TOPIC_ALREADY_EXISTS) => format!("{subject} already exists"),
            // The message can say that the name belongs to another type of group.
            (Self::Group { .. }, KafkaCode::GROUP_ID_NOT_FOUND) => format!("{subject} was not found{detail}"),
            _ => format!("{subject}: {}{detail}", meaning(code)),
        }
    }
}

/// The numbers are those of the table "Error Codes" in Kafka's protocol guide.
fn meaning(code: KafkaCode) -> String {
    let text = match code.0 {
        -1 => "the server had an unexpected error",
        1 => "the partition does not have this offset",
        2 => "a batch of records is damaged",
        3 | 100 => "the topic or partition does not exist",
        5 => "no leader is available",
        6 | 16 | 41 | 74 => "the server that was asked is not the leader",
        7 => "the server did not complete the request in time",
        10 | 18 => "the batch of records is too large",
        14 | 15 => "the server cannot coordinate groups and producers now",
        17 => "the name is invalid or reserved",
        19 | 20 => "too few replicas are in sync",
        22 | 25 | 27 | 68 => "the group has active members",
        24 => "the name of the group is invalid",
        29 => "you lack the right to do this with the topic",
        30 => "you lack the right to do this with the group",
        31 => "you lack the right to do this with the cluster",
        32 => "the timestamp of a record is outside the range that the topic accepts",
        35 => "the server does not support this request",
        37 => "the number of partitions is invalid",
        38 => "the number of replicas is invalid",
        40 => "a config is invalid",
        42 => "the request is invalid",
        44 => "the server does not allow this change",
        47 | 90 => "a newer producer has replaced this one",
        53 => "you lack the right to use the transactional id",
        56 => "the server cannot use its storage",
        87 => "a record is invalid",
        _ => return format!("the server reports \"{}\"", code.to_string().to_lowercase().replace('_', " ")),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests;
