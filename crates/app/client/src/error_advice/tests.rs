use daybook_kafka_client::{ClientError, KafkaCode, WireError};

use super::{causes, next_step};

#[test]
fn errors_come_with_a_next_step() {
    let refused = || WireError::Connect { address: "h:1".into(), source: std::io::ErrorKind::ConnectionRefused.into() };
    let step = next_step(&anyhow::Error::from(ClientError::from(refused())).context("while producing"));
    assert!(step.is_some_and(|step| step.contains("daybook serve")));
    assert_eq!(causes(&refused().into()), "cannot connect to h:1: connection refused");
    let nested = anyhow::Error::from(refused()).context("while producing");
    assert_eq!(causes(&nested), "while producing: cannot connect to h:1: connection refused");
    let unknown =
        ClientError::Topic { topic: "a".to_owned(), code: KafkaCode::UNKNOWN_TOPIC_OR_PARTITION, message: None };
    assert!(next_step(&unknown.into()).is_some_and(|step| step.contains("topic list")));
    assert_eq!(next_step(&anyhow::anyhow!("something else")), None);
}

#[test]
fn kafka_codes_become_sentences() {
    let text = |code, message: Option<&str>| {
        let error =
            ClientError::Topic { topic: "a".to_owned(), code: KafkaCode(code), message: message.map(str::to_owned) };
        causes(&anyhow::Error::from(error).context("stopped"))
    };
    assert_eq!(text(3, None), "stopped: topic a does not exist");
    assert_eq!(text(40, Some("unknown name x")), "stopped: topic a: a config is invalid (unknown name x)");
    for code in -1..200 {
        assert!(!text(code, None).contains('_'), "{code}");
    }
}
