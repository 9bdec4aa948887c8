//! Signs the requests to an Iceberg catalog with AWS Signature Version 4.
//!
//! The Iceberg sink uses this for `auth = 'aws_iam'`. The key comes from the options of the sink, or else from the
//! *role of the server*, which means the AWS credentials of the machine. A signed request contains the session token,
//! and a user chooses the URL. So the role is used only for the hosts of Glue and S3 Tables.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequest;
use reqwest::{Body, Request, Url};

use crate::BucketOptions;
use crate::client::describe;
use crate::connect::from_environment;

/// Signs the requests to one service.
pub struct AwsSigner {
    credentials: AwsCredentialProvider,
    service: String,
    pub region: String,
}

impl AwsSigner {
    /// `service` and the region default to those in `url`. All texts must be valid in a header.
    pub fn new(url: &Url, service: Option<&str>, options: &BucketOptions, may_use_role: bool) -> Result<Self, String> {
        let of_host = service_and_region(url);
        let service = service.or(of_host.map(|(service, _)| service));
        let region = options.region.as_ref().map(|region| region.0.as_str()).or(of_host.map(|(_, region)| region));
        let Some((service, region)) = service.zip(region) else {
            return Err("the catalog is not Glue or S3 Tables, so add the options signing_name and region".to_owned());
        };

        let credentials: AwsCredentialProvider = match (&options.access_key_id, &options.secret_access_key) {
            (Some(key_id), Some(secret_key)) => Arc::new(StaticCredentialProvider::new(AwsCredential {
                key_id: key_id.0.clone(),
                secret_key: secret_key.0.clone(),
                token: options.session_token.clone().map(|token| token.0),
            })),
            (None, None) if may_use_role && of_host.is_some() => {
                server_credentials(region).map_err(|error| describe(&error))?
            }
            _ => {
                let message = "auth = 'aws_iam' needs the options access_key_id and secret_access_key; the role of \
                               this server is used only with sinks.use_aws_role, and only for Glue and S3 Tables";
                return Err(message.to_owned());
            }
        };
        Ok(Self { credentials, service: service.to_owned(), region: region.to_owned() })
    }

    /// Adds the headers of the signature. The request must be for the host that [`Self::new`] received.
    pub async fn sign(&self, request: &mut Request) -> Result<(), String> {
        let key = self.credentials.get_credential().await;
        let key =
            key.map_err(|error| format!("cannot get the AWS credentials of this server: {}", describe(&error)))?;

        let body = request.body().and_then(Body::as_bytes).unwrap_or_default();
        let mut signed = HttpRequest::new(body.to_vec().into());
        *signed.method_mut() = request.method().clone();
        *signed.uri_mut() = request.url().as_str().parse().map_err(|_| "the URL cannot be signed".to_owned())?;
        *signed.headers_mut() = std::mem::take(request.headers_mut());

        let authorizer = AwsAuthorizer::new(&key, &self.service, &self.region);
        authorizer.try_authorize(&mut signed, None).map_err(|error| describe(&error))?;
        *request.headers_mut() = std::mem::take(signed.headers_mut());
        Ok(())
    }
}

pub(crate) fn server_credentials(region: &str) -> object_store::Result<AwsCredentialProvider> {
    // The library offers its credentials only through a client for a bucket. No request is sent to that bucket.
    let builder = from_environment(&BucketOptions::default()).with_bucket_name("unused").with_region(region);
    Ok(Arc::clone(builder.build()?.credentials()))
}

/// Reads `https://SERVICE.REGION.amazonaws.com`. Other names in that domain can belong to any customer of AWS.
fn service_and_region(url: &Url) -> Option<(&str, &str)> {
    let host = url.domain().filter(|_| url.scheme() == "https")?;
    let start = host.strip_suffix(".amazonaws.com").or(host.strip_suffix(".amazonaws.com.cn"))?;
    let (service, region) = start.split_once('.')?;

    let is_region = matches!(region.as_bytes(), [b'a'..=b'z', b'a'..=b'z', b'-', ..]) && !region.contains('.');
    (is_region && matches!(service, "glue" | "s3tables")).then_some((service, region))
}
