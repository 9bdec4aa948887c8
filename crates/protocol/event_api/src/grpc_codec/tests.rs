use prost::Message;
use prost_types::{ListValue, Value};

use super::decode_within;

#[test]
fn decoding_stops_at_the_budget_wherever_that_is_in_a_message() {
    let values = [Value::default(), Value::from("text".to_owned()), Value::from(1.5)];
    let list = ListValue { values: values.into_iter().cycle().take(300).collect() };
    let bytes = list.encode_to_vec();
    assert_eq!(decode_within::<ListValue>(&bytes[..], 100_000).unwrap(), list);

    for bytes_max in (0..5000).step_by(32) {
        let mut rest = &bytes[..];
        assert_eq!(decode_within::<ListValue>(&mut rest, bytes_max).unwrap_err().code(), tonic::Code::InvalidArgument);
        assert!(rest.len() > bytes.len() / 2);
    }
}
