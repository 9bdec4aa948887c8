use super::{Target, encoded};

#[test]
fn names_are_encoded_where_a_url_would_read_them() {
    assert_eq!(encoded("order-1_a.b~c"), "order-1_a.b~c");
    assert_eq!(encoded("a/b c?d&e=f%$é"), "a%2Fb%20c%3Fd%26e%3Df%25%24%C3%A9");
    let target = Target::stream("a/b").with("limit", 5).with_all("tag", &["x y".into(), "z".into()]);
    assert_eq!(target.text(), "/streams/a%2Fb?limit=5&tag=x%20y&tag=z");
    assert_eq!(Target::new("/all").with_any("from", None::<u64>).text(), "/all");
}
