use super::*;

/// What a service with a limit of 9 bytes receives; `None` for an error.
async fn passed(chunks: &'static [&'static [u8]]) -> Vec<Option<Vec<u8>>> {
    let body = Body::from_stream(stream::iter(chunks.iter().copied().map(Ok::<_, Status>)));
    let passed = whole_messages(Request::new(body), 9).into_body().into_data_stream();
    passed.map(|chunk| chunk.ok().map(Vec::from)).collect().await
}

#[tokio::test]
async fn a_service_sees_a_length_only_with_its_message_or_to_refuse_it() {
    let split = passed(&[&[0, 0], &[0, 0, 2, 7], &[8, 0, 0, 0, 0, 9, 1]]).await;
    assert_eq!(split, [Some(vec![0, 0, 0, 0, 2, 7, 8]), None]);

    assert_eq!(passed(&[&[0, 0, 0, 0, 10]]).await, [Some(vec![0, 0, 0, 0, 10])]);
}
