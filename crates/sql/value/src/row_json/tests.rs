//! Rows as JSON.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, ListArray, RecordBatch,
    StringArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{Field, Int32Type, Schema};

use crate::{JsonRows, JsonStyle, Zone};

#[test]
fn values_keep_their_digits_and_json_stays_json() {
    let columns: Vec<(Field, ArrayRef)> = vec![
        column("big", Arc::new(Int64Array::from(vec![i64::MAX]))),
        column("price", Arc::new(Decimal128Array::from(vec![-1050]).with_precision_and_scale(18, 2).unwrap())),
        column("rate", Arc::new(Float64Array::from(vec![0.1]))),
        column("nothing", Arc::new(Float64Array::from(vec![f64::NAN]))),
        column("absent", Arc::new(StringArray::from(vec![None::<&str>]))),
        column("say \"hi\"", Arc::new(StringArray::from(vec!["a\"b\n"]))),
        column("ok", Arc::new(BooleanArray::from(vec![true]))),
        column("at", Arc::new(TimestampMicrosecondArray::from(vec![1_500_000]).with_timezone("UTC"))),
        column("raw", Arc::new(BinaryArray::from(vec![&b"\x00\xff"[..]]))),
        column("list", Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(1), None])]))),
        jsonb("doc", r#"{"a": [1, 2.50]}"#),
        jsonb("broken", "{"),
    ];
    let (fields, arrays): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    let all: Vec<usize> = (0..fields.len()).collect();
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).unwrap();
    let object = |columns: &[usize], style| JsonRows::new(&batch, columns, style).unwrap().object(0).unwrap();
    let text = object(&all, JsonStyle::Changelog);
    let expected = concat!(
        r#"{"big":9223372036854775807,"price":-10.50,"rate":0.1,"nothing":"NaN","absent":null,"say \"hi\"":"a\"b\n","#,
        r#""ok":true,"at":"1970-01-01T00:00:01.500Z","raw":"\\x00ff","list":[1,null],"doc":{"a": [1, 2.50]},"broken":"{"}"#,
    );
    assert_eq!(text, expected);
    assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
    assert_eq!(object(&[0, 6], JsonStyle::Changelog), r#"{"big":9223372036854775807,"ok":true}"#);
    let postgres = JsonStyle::Postgres(Zone::named("Europe/Berlin"));
    assert_eq!(object(&[7], postgres), r#"{"at":"1970-01-01T01:00:01.5+01:00"}"#);
}

fn column(name: &str, array: ArrayRef) -> (Field, ArrayRef) {
    (Field::new(name, array.data_type().clone(), true), array)
}

fn jsonb(name: &str, text: &str) -> (Field, ArrayRef) {
    let (field, array) = column(name, Arc::new(StringArray::from(vec![text])));
    (field.with_metadata([("pg_type", "jsonb")]), array)
}
