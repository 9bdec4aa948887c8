//! Recognizes the environment variables that Kubernetes adds to a pod for each Service in its namespace.
//!
//! For a Service named `daybook` or `daybook-something`, they have the same prefix as our settings.

/// Whether the variable is `X_SERVICE_HOST`, `X_SERVICE_PORT[_NAME]`, `X_PORT=tcp://…` or `X_PORT_9092_TCP[_…]`.
pub(crate) fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |text: &str| ["tcp", "udp", "sctp"].iter().any(|protocol| protocol.eq_ignore_ascii_case(text));
    let words: Vec<&str> = name.split('_').collect();
    (0..words.len()).any(|start| match words[start..] {
        ["SERVICE", "HOST"] | ["SERVICE", "PORT", ..] => true,
        // `DAYBOOK_KAFKA_PORT=9092` is a mistake by a user and must still be reported.
        ["PORT"] => value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)),
        ["PORT", port, protocol, ..] => port.parse::<u16>().is_ok() && is_protocol(protocol),
        _ => false,
    })
}
