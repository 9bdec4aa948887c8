//! Turns the error of a failed command into what the user sees: the chain of its causes, and a hint about what to do
//! next, such as checking the address or signing in. The hint is chosen from the kind of the underlying HTTP or Kafka
//! error.

use daybook_kafka_client::{ClientError, KafkaCode, WireError};

use crate::http::HttpError;
use crate::sql::Unreachable;

/// Formats the error and its causes as one line, without repeating a cause that the outer error includes.
pub fn causes(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }

    // An outer error can quote the error of the Kafka client, so its text is replaced wherever it occurs.
    for cause in error.chain().filter_map(|cause| cause.downcast_ref::<ClientError>()) {
        text = text.replace(&cause.to_string(), &cause.sentence());
    }
    text
}

/// Returns a hint on how to fix the error, if there is one.
pub fn next_step(error: &anyhow::Error) -> Option<&'static str> {
    if error.chain().any(|cause| daybook_net::tls_error(cause).is_some()) {
        return Some(
            "check that the server uses TLS, that --ca names its CA, and that it accepts your --client-cert, if it needs one",
        );
    }
    for cause in error.chain() {
        if let Some(error) = cause.downcast_ref::<HttpError>() {
            return for_http(error);
        }
        if let Some(error) = cause.downcast_ref::<WireError>() {
            return for_wire(error);
        }
        if cause.is::<Unreachable>() {
            return Some(
                "is a server running there? start one with `daybook serve`, or set the address with --sql HOST:PORT",
            );
        }
        if let Some(error) = cause.downcast_ref::<ClientError>() {
            return match error {
                ClientError::Wire(error) | ClientError::NoBroker { last: error, .. } => for_wire(error),
                error => error.code().and_then(for_code),
            };
        }
    }
    None
}

fn for_http(error: &HttpError) -> Option<&'static str> {
    match error {
        HttpError::Unreachable { .. } => {
            Some("is a server running there? start one with `daybook serve`, or set the address with --http HOST:PORT")
        }
        HttpError::Foreign { .. } => Some("check that --http is the HTTP address of a Daybook server"),
        HttpError::Invalid(_) => None,
        HttpError::Problem { kind, detail, .. } => match kind.as_str() {
            "no-stream" => Some("`daybook stream list` shows the existing streams"),
            "conflict" if detail.ends_with("does not exist") => {
                Some("`daybook stream list` shows the existing streams")
            }
            "conflict" => Some("`daybook stream read` shows the current version; retry with it, or use --expected any"),
            "backup-stale" => Some("--allow-stale copies the server's last checkpoint instead"),
            "tls-required" => Some("add --ca FILE, or --tls for a certificate of a public CA"),
            "unauthenticated" => {
                Some("sign in with --user and DAYBOOK_PASSWORD, with DAYBOOK_API_TOKEN, or with --client-cert")
            }
            "too-large" => Some("append fewer lines at once"),
            _ => None,
        },
    }
}

fn for_wire(error: &WireError) -> Option<&'static str> {
    match error {
        WireError::Connect { .. } | WireError::ConnectTimeout { .. } => Some(
            "is a server running there? start one with `daybook serve`, or set the address with --bootstrap HOST:PORT; \
             in a cluster, `daybook cluster status` shows which members and data shards are down",
        ),
        WireError::FrameLength { .. } | WireError::Malformed { .. } => {
            Some("check that --bootstrap is the address of a Kafka listener; if it uses TLS, add --ca FILE or --tls")
        }
        WireError::Tls { .. } => Some("check that the server uses TLS, and that --ca names the CA of its certificate"),
        WireError::SignIn { .. } => Some("check --user, --password and --sasl-mechanism, or --api-token"),
        WireError::Closed { .. } | WireError::Read { .. } => Some(
            "if the server requires TLS, add --ca FILE or --tls; if it has users, add --user and --password; \
                 in a cluster, `daybook cluster status` shows whether it has a leader",
        ),
        WireError::AnswerTimeout { .. } => Some("the server may be overloaded or stalled; check its log"),
        WireError::Unsupported { .. } => Some("the server is older or newer than this command; Kafka 4.x is expected"),
        _ => None,
    }
}

fn for_code(code: KafkaCode) -> Option<&'static str> {
    match code {
        _ if code.is_denial() => Some("ask an administrator to grant access with `daybook acl allow`"),
        KafkaCode::UNKNOWN_TOPIC_OR_PARTITION => {
            Some("`daybook topic list` shows the existing topics, `daybook topic create` creates one")
        }
        KafkaCode::LEADER_NOT_AVAILABLE => {
            Some("`daybook cluster status` shows which members and data shards are down")
        }
        // COORDINATOR_NOT_AVAILABLE, KAFKA_STORAGE_ERROR.
        KafkaCode(15 | 56) => {
            Some("the server may be refusing writes; check its log, its disk space and GET /readyz on its HTTP port")
        }
        KafkaCode::CORRUPT_MESSAGE => Some(
            "the records are damaged, and the server's log names the file; stop the server and run `daybook log repair`",
        ),
        KafkaCode::TOPIC_ALREADY_EXISTS => Some("use --if-not-exists to accept an existing topic"),
        KafkaCode::GROUP_ID_NOT_FOUND => Some("`daybook group list` shows the existing groups"),
        // NON_EMPTY_GROUP, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS, ILLEGAL_GENERATION.
        KafkaCode(68 | 25 | 27 | 22) => Some("stop the group's members first: `daybook group describe` shows them"),
        // MESSAGE_TOO_LARGE.
        KafkaCode(10) => Some(
            "send smaller batches (--batch-bytes); if the limit is one of bytes, you can also raise the topic's max.message.bytes",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
