//! SASL exchanges of a client that has no valid credentials.

use std::sync::LazyLock;

use daybook_auth::{Access, AccessOptions, Origin, SignInError};
use daybook_handle::ShardHandle;
use daybook_kafka_api::sasl::{Sasl, SaslError};
use daybook_test_shard::TestShard;
use tokio::runtime::Runtime;

use crate::DecodeOutcome;

/// The state of a stopped shard without users.
static SERVER: LazyLock<(Runtime, ShardHandle)> = LazyLock::new(|| {
    let runtime = Runtime::new().expect("the runtime starts");
    let shard = runtime.block_on(TestShard::start());
    let handle = shard.handle();
    runtime.block_on(shard.stop());
    (runtime, handle)
});

/// The first line names the mechanism, and each further line is a message. `$` is replaced with the server's SCRAM nonce,
/// which a fuzzer cannot guess. The input is accepted if the server gets as far as comparing credentials.
pub fn sasl(bytes: &[u8]) -> DecodeOutcome {
    let (runtime, shard) = &*SERVER;
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let mechanism = String::from_utf8_lossy(lines.next().unwrap_or_default());
    // An open node parses PLAIN but does not hash the password, which would take most of the time.
    let is_open = mechanism == "PLAIN";
    let access = Access::new(shard.clone(), AccessOptions { open_without_users: is_open, ..AccessOptions::default() });
    let mut sasl = Sasl::new(access.anonymous(Origin { protocol: "kafka", address: [127, 0, 0, 1].into() }));
    let outcome: Result<(), SaslError> = runtime.block_on(async {
        sasl.begin(&mechanism, false)?;
        let mut reply = String::new();
        for line in lines {
            let nonce = reply.split(',').next().and_then(|field| field.strip_prefix("r=")).unwrap_or_default();
            let message = line.splitn(2, |byte| *byte == b'$').collect::<Vec<_>>().join(nonce.as_bytes());
            reply = sasl.exchange(&message).await?;
        }
        Ok(())
    });
    assert!(sasl.identity().is_anonymous() && (is_open || !sasl.is_signed_in()), "signed in without credentials");
    match outcome {
        Ok(()) if sasl.is_signed_in() => DecodeOutcome::Accepted,
        Err(SaslError::SignIn(SignInError::Invalid)) => DecodeOutcome::Accepted,
        _ => DecodeOutcome::Refused,
    }
}
