//! The text of errors.

use crate::client::describe;

#[test]
fn an_error_does_not_repeat_the_signed_request() {
    let answer = "403: <Error><Code>Denied</Code><Message>No.</Message><CanonicalRequest>token</CanonicalRequest>";
    assert_eq!(describe(&std::io::Error::other(answer)), "Denied: No.");
}
