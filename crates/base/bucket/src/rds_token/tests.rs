use super::*;

const ENDPOINT: &str = "shop.abcdefghijkl.eu-west-1.rds.amazonaws.com";

fn sign_in(options: &[(&str, &str)], may_use_aws_role: bool) -> Result<Option<RdsSignIn>, RdsError> {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    RdsSignIn::of_options(&options, may_use_aws_role)
}

/// The expected tokens are from `generate_db_auth_token` of botocore 1.45.11, with its clock set to the same time.
#[test]
fn tokens_equal_those_of_the_library_of_aws() {
    let token = |session: Option<&str>, region: &str, address: &str, user: &str| {
        let key = AwsCredential {
            key_id: "AKIDEXAMPLE".to_owned(),
            secret_key: "example/secret+key".to_owned(),
            token: session.map(str::to_owned),
        };
        sign(&key, region, address, user, DateTime::from_timestamp(1_767_323_045, 0).unwrap())
    };

    assert_eq!(
        token(None, "eu-west-1", &format!("{ENDPOINT}:5432"), "capture"),
        "shop.abcdefghijkl.eu-west-1.rds.amazonaws.com:5432/?Action=connect&DBUser=capture\
         &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIDEXAMPLE%2F20260102%2Feu-west-1%2Frds-db%2Faws4_request\
         &X-Amz-Date=20260102T030405Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host\
         &X-Amz-Signature=4810a3c6e128729f400938f13b4a5742cec95e25dc540cc27b2df9a9a9f38466"
    );
    assert_eq!(
        token(Some("FwoG/ZXIv+YXdz=="), "us-east-2", "db.example.com:3306", "Jörg m+x@a/b~_"),
        "db.example.com:3306/?Action=connect&DBUser=J%C3%B6rg%20m%2Bx%40a%2Fb~_\
         &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIDEXAMPLE%2F20260102%2Fus-east-2%2Frds-db%2Faws4_request\
         &X-Amz-Date=20260102T030405Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host\
         &X-Amz-Security-Token=FwoG%2FZXIv%2BYXdz%3D%3D\
         &X-Amz-Signature=39683c90593569d8731cff3f0cd83d94111ea8dcd667ea6a859634f4912a1055"
    );
    let unusual_host = token(None, "us-east-2", "DB.Example.com:443", "capture");
    assert!(unusual_host.ends_with("=7c50e34aaab16fb910f3db49abe29bad4439ffa45abb51d86fe5beb510be1e52"));
}

#[test]
fn only_endpoints_of_rds_have_a_region() {
    assert_eq!(region_of(ENDPOINT), Some("eu-west-1"));
    assert_eq!(region_of("shop.abc.rds.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
    for other in ["db.example.com", "a.b.rds.amazonaws.com.example.com", "a.rds.s3.cn-north-1.amazonaws.com.cn"] {
        assert_eq!(region_of(other), None, "{other}");
    }
}

#[tokio::test]
async fn the_role_of_the_server_needs_the_setting_and_an_endpoint_of_rds() {
    let iam = [("auth", "aws_iam"), ("region", "eu-west-1")];
    assert!(sign_in(&iam, false).unwrap_err().to_string().contains("sinks.use_aws_role"));

    let refused = sign_in(&iam, true).unwrap().unwrap().token("db.example.com", 5432, "capture").await;
    assert!(refused.unwrap_err().to_string().contains("only for endpoints of RDS"));
}

#[tokio::test]
async fn incomplete_options_are_refused() {
    assert!(sign_in(&[], true).unwrap().is_none());
    assert!(sign_in(&[("auth", "kerberos")], true).is_err());
    assert!(sign_in(&[("region", "eu-west-1")], true).is_err());
    assert!(sign_in(&[("auth", "aws_iam"), ("access_key_id", "a")], true).is_err());

    let key = [("auth", "aws_iam"), ("access_key_id", "a"), ("secret_access_key", "b")];
    let with_key = sign_in(&key, false).unwrap().unwrap();
    assert!(with_key.token(ENDPOINT, 5432, "capture").await.unwrap().contains("%2Feu-west-1%2F"));
    assert!(with_key.token("db", 5432, "capture").await.unwrap_err().to_string().contains("option region"));
}
