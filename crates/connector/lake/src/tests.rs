//! Tests what the sinks for files and Iceberg share: partitions by time, the conversion of values, and when they may
//! use the server's own cloud credentials.

use std::sync::Arc;

use arrow::array::{ArrayRef, ListArray, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::Date32Type;
use daybook_bucket::{AwsSigner, BucketOptions, SigningText};
use daybook_connector_api::sink::TargetOptions;

use super::bucket::connect_bucket;
use super::columns;
use super::partitioning::{Partitioning, Period, split};

#[test]
fn a_time_before_1970_belongs_to_the_period_that_began_before_it() {
    let times = TimestampMicrosecondArray::from(vec![Some(-1), None, Some(0), Some(i64::MAX)]);
    let rows = RecordBatch::try_from_iter([("_at", Arc::new(times) as ArrayRef)]).unwrap();

    for (period, directory) in [
        (Period::Year, "at_year=1969"),
        (Period::Month, "at_month=1969-12"),
        (Period::Day, "at_day=1969-12-31"),
        (Period::Hour, "at_hour=1969-12-31-23"),
    ] {
        let by = Partitioning { period, column: "_at".to_owned(), written: "_at".to_owned() };
        let expected = [(None, vec![1, 3]), (Some(-1), vec![0]), (Some(0), vec![2])];
        assert_eq!(split(Some(&by), &rows, |_| true).unwrap(), expected.into());
        assert_eq!(by.directory(Some(-1)), directory);
    }
}

#[test]
fn an_infinite_element_refuses_only_its_row() {
    let finite = Some(vec![Some(1)]);
    let infinite = Some(vec![None, Some(i32::MAX)]);
    let lists = ListArray::from_iter_primitive::<Date32Type, _, _>([infinite.clone(), finite, None, infinite]);
    let rows = RecordBatch::try_from_iter([("days", Arc::new(lists) as ArrayRef)]).unwrap();

    let (_, refusals) = columns::convert(&rows.slice(1, 3)).unwrap();
    assert_eq!(Vec::from_iter(refusals.into_keys()), [2]);
}

#[test]
fn a_bucket_gets_the_identity_of_the_server_only_with_the_setting_and_at_its_own_endpoint() {
    let refusal = |url, option, is_allowed| {
        let options = TargetOptions::from_iter([("azure_account", "shop"), option]);
        connect_bucket(url, &options.0, is_allowed).err().unwrap_or_default()
    };

    let region = ("region", "eu-west-1");
    for (url, of_other_provider) in
        [("s3://a", "google_token"), ("gs://a", "azure_sas_token"), ("az://a", "google_token")]
    {
        assert!(!refusal(url, region, true).contains("sinks.use_aws_role"));
        assert!(refusal(url, region, false).contains("sinks.use_aws_role"));
        assert!(refusal(url, ("endpoint", "https://example.com"), true).contains("sinks.use_aws_role"));
        assert!(refusal(url, (of_other_provider, "a=b"), true).contains("sinks.use_aws_role"));
    }

    assert!(refusal("az://a", ("azure_account", "example.com"), true).contains("letters and digits"));
    assert!(refusal("abfss://a@shop.example.com", region, true).contains("not supported"));
    assert!(refusal("abfss://a@other.dfs.core.windows.net", region, true).contains("check azure_account"));

    let invalid_key = refusal("gs://a", ("google_credentials", "\"sesame\""), false);
    assert!(invalid_key.contains("service account") && !invalid_key.contains("sesame"), "{invalid_key}");
}

#[test]
fn only_the_catalogs_of_aws_get_the_role_of_the_server() {
    let glue = "https://glue.eu-west-1.amazonaws.com/iceberg".parse().unwrap();
    assert_eq!(AwsSigner::new(&glue, None, &BucketOptions::default(), true).unwrap().region, "eu-west-1");
    assert!(AwsSigner::new(&glue, None, &BucketOptions::default(), false).is_err());

    let options = BucketOptions { region: Some(SigningText("eu-west-1".to_owned())), ..BucketOptions::default() };
    for url in [
        "http://glue.eu-west-1.amazonaws.com",
        "https://glue.eu-west-1.amazonaws.com.example.com",
        "https://glue.s3-eu-west-1.amazonaws.com",
        "https://glue.eu-west-1.elb.amazonaws.com",
    ] {
        assert!(AwsSigner::new(&url.parse().unwrap(), Some("glue"), &options, true).is_err(), "{url}");
    }
}
