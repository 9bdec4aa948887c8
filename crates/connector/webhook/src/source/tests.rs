use super::*;

fn endpoint(options: &[(&str, &str)]) -> Result<Endpoint, CaptureError> {
    let options = [("topic", "hooks")].iter().chain(options).map(|(name, value)| (*name, (*value).to_owned()));
    Endpoint::of(&SourceDefinition::from_options("incoming", options, &[KIND.source])?)
}

fn request(headers: &[(&'static str, &str)], body: &str, seconds: i64) -> Received {
    let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    Received { headers: headers.collect(), body: Bytes::copy_from_slice(body.as_bytes()), time_ms: seconds * 1000 }
}

const TOKEN: (&str, &str) = ("token", "0123456789abcdef");

#[test]
fn a_source_that_anyone_could_write_to_is_refused() {
    let open: [&[(&str, &str)]; 7] = [
        &[],
        &[("token", "")],
        &[("token", "short")],
        &[("secret", "unused")],
        &[("signature", "github")],
        &[("signature", "github"), ("secret", " ")],
        &[("check", "")],
    ];
    for options in open {
        assert!(endpoint(options).is_err(), "{options:?}");
    }
    assert!(endpoint(&[TOKEN, ("header_names", "Authorization")]).is_err());
    assert!(endpoint(&[TOKEN, ("header_names", "User-Agent, x-a")]).is_ok());
}

#[test]
fn a_signature_is_valid_for_five_minutes_in_both_directions() {
    let secret = format!("whsec_{}", "A".repeat(32));
    let endpoint = endpoint(&[("signature", "standard"), ("secret", &secret)]).unwrap();
    let signature = crate::standard::signature(&crate::standard::keys_of(&secret).unwrap()[0], "m", "1000", b"{}");
    let signatures = format!("v1,other {signature}");
    let headers = [("webhook-id", "m"), ("webhook-timestamp", "1000"), ("webhook-signature", &signatures)];

    let accepts = |body, seconds| endpoint.credentials.check_signature(&request(&headers, body, seconds)).is_ok();
    assert_eq!([699, 700, 1300, 1301].map(|seconds| accepts("{}", seconds)), [false, true, true, false]);
    assert!(!accepts("{ }", 1000));
}

#[test]
fn each_value_with_an_id_gets_its_own_stream() {
    let endpoint = endpoint(&[TOKEN, ("id_field", "id")]).unwrap();
    let body = "\u{feff}{\"id\": 7}\r\n\r\n{\"id\": \"a-b\"}\r\n{\"id\": 7, \"again\": true}";
    let (streams, count) = endpoint.deliveries.events(&request(&[], body, 0)).unwrap();

    let found = Vec::from_iter(streams.iter().map(|each| (each.stream.as_str(), each.events.len())));
    assert_eq!((found, count), (vec![("hooks-7", 1), ("hooks-a-b", 1)], 3));
    assert_eq!(streams[0].events[0].data, r#"{"id": 7}"#);
    for body in ["{}", r#"{"id": null}"#, r#"{"id": 1} {"#, ""] {
        assert!(matches!(endpoint.deliveries.events(&request(&[], body, 0)), Err(Refusal::Invalid(_))), "{body}");
    }
}
