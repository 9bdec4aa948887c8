use super::Ready;

#[test]
fn fields_are_read() {
    let ready = Ready::read(
        "daybook ready kafka=127.0.0.1:9 http=127.0.0.1:8 sql=127.0.0.1:7 cluster=127.0.0.1:6 data=./my data",
    )
    .unwrap();
    assert_eq!(ready.kafka, "127.0.0.1:9");
    assert_eq!(ready.http, "127.0.0.1:8");
    assert_eq!(ready.sql, "127.0.0.1:7");
    assert_eq!(ready.data, "./my data");
}

#[test]
fn anything_else_is_refused() {
    let without_one = ["http=1:8 sql=1:7 data=.", "kafka=1:9 sql=1:7 data=.", "kafka=1:9 http=1:8 data=."];
    let without_one = without_one.map(|fields| format!("daybook ready cluster=1:6 {fields}"));
    for line in ["", "ready"].into_iter().chain(without_one.iter().map(String::as_str)) {
        assert_eq!(Ready::read(line), None, "{line:?}");
    }
}
