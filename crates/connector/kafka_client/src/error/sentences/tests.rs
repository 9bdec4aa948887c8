//! Tests the text with which sources and sinks report an error code of Kafka: a sentence, followed by the name of the
//! code.

use super::*;

#[test]
fn the_name_of_a_code_follows_its_sentence() {
    let error =
        ClientError::Topic { topic: "a".to_owned(), code: KafkaCode::UNKNOWN_TOPIC_OR_PARTITION, message: None };
    assert_eq!(error.sentence_with_code(), "topic a does not exist (Kafka error UNKNOWN_TOPIC_OR_PARTITION)");
}
