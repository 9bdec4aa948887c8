//! The client for the REST catalog of an Iceberg sink.
//!
//! The catalog has the current metadata of a table, and makes commits atomic. This file loads and creates one table,
//! and commits updates on the condition that it has not changed. It signs in with a token, OAuth 2 or AWS credentials,
//! and takes over the credentials for the bucket if the catalog supplies them.

use std::collections::BTreeMap;

use daybook_bucket::{AwsSigner, Provider};
use daybook_connector_api::sink::{TargetError, TargetOptions, TargetSpec, exchange};
use reqwest::header::CONTENT_TYPE;
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::metadata::Metadata;
use crate::Result;
use crate::blocking::Requests;
use crate::bucket::{BucketName, bucket_options, checked, has_credentials, http_url, is_host_name};
use crate::storage::METADATA_BYTES_MAX;

type Properties = BTreeMap<String, String>;

/// The sink's options, and the properties with which a catalog supplies them.
type Supplied = &'static [(&'static str, &'static str)];

const S3_LOCATION: Supplied = &[("endpoint", "s3.endpoint"), ("region", "s3.region"), ("region", "client.region")];
const S3_CREDENTIALS: Supplied = &[
    ("access_key_id", "s3.access-key-id"),
    ("secret_access_key", "s3.secret-access-key"),
    ("session_token", "s3.session-token"),
];
/// For Google, the catalog may supply the endpoint only together with the token. Otherwise it could send the sink's own
/// token to a server of its choice.
const GOOGLE_CREDENTIALS: Supplied = &[("google_token", "gcs.oauth2.token"), ("endpoint", "gcs.service.host")];
const AZURE_CREDENTIALS: Supplied = &[
    ("azure_sas_token", "adls.sas-token.{account}.dfs.core.windows.net"),
    ("azure_sas_token", "adls.sas-token.{account}.blob.core.windows.net"),
    ("azure_sas_token", "adls.sas-token.{account}"),
    ("azure_sas_token", "adls.sas-token"),
];

pub(super) struct Catalog {
    http: reqwest::Client,
    requests: Requests,
    options: TargetOptions,
    token: Option<String>,
    signer: Option<AwsSigner>,
    /// Whether the sink has no credentials of its own for the files.
    wants_credentials: bool,
    /// Ends with `/v1`.
    base: String,
    properties: Properties,
    namespace: Vec<String>,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct LoadedTable {
    pub metadata: Metadata,
    config: Option<Properties>,
    storage_credentials: Option<Vec<StorageCredential>>,
}

#[derive(Deserialize)]
struct StorageCredential {
    prefix: String,
    config: Properties,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    defaults: Properties,
    overrides: Properties,
}

#[derive(Deserialize)]
struct Token {
    access_token: String,
}

struct Answer {
    status: StatusCode,
    body: Vec<u8>,
}

impl Catalog {
    pub(super) fn connect(spec: &TargetSpec, requests: &Requests) -> Result<Self> {
        let options = &spec.options;
        let table = options.required("table")?;
        let (namespace, name) =
            table.rsplit_once('.').filter(|_| !table.split('.').any(str::is_empty)).ok_or_else(|| {
                TargetError::Invalid(format!("table = '{table}' is invalid; write it as 'NAMESPACE.TABLE'"))
            })?;
        let mut catalog = Self {
            http: options.http_client()?,
            requests: requests.clone(),
            options: options.clone(),
            token: options.get("token").map(str::to_owned),
            signer: signer(spec)?,
            wants_credentials: !has_credentials(&bucket_options(options)?),
            base: format!("{}/v1", http_url(options, "catalog")?.as_str().trim_end_matches('/')),
            properties: Properties::new(),
            namespace: namespace.split('.').map(str::to_owned).collect(),
            name: name.to_owned(),
        };
        catalog.sign_in()?;

        let warehouse =
            options.get("warehouse").map(|name| format!("?warehouse={}", escaped(name))).unwrap_or_default();
        let config: Config = catalog.send(&format!("{}/config{warehouse}", catalog.base), None)?.parsed()?;
        catalog.properties = config.defaults.into_iter().chain(config.overrides).collect();
        Ok(catalog)
    }

    pub(super) fn load(&mut self) -> Result<Option<LoadedTable>> {
        let answer = self.send(&self.table_url(), None)?;
        (answer.status != StatusCode::NOT_FOUND).then(|| answer.parsed()).transpose()
    }

    /// Also creates missing namespaces.
    pub(super) fn create(&mut self, mut definition: Value) -> Result<LoadedTable> {
        for levels in 1..=self.namespace.len() {
            if self.send(&self.namespace_url(levels), None)?.status == StatusCode::NOT_FOUND {
                let namespace = json!({"namespace": self.namespace[..levels], "properties": {}});
                let answer = self.send(&self.namespace_url(0), Some(&namespace))?;
                if answer.status != StatusCode::CONFLICT {
                    answer.parsed::<Value>()?;
                }
            }
        }

        definition["name"] = json!(self.name);
        self.send(&format!("{}/tables", self.namespace_url(self.namespace.len())), Some(&definition))?.parsed()
    }

    /// Applies `updates` if the table has the snapshot, the schema and the partitioning of `base`.
    pub(super) fn commit(&mut self, base: &Metadata, updates: Vec<Value>) -> Result<Metadata> {
        let request = json!({
            "identifier": {"namespace": self.namespace, "name": self.name},
            "requirements": [
                {"type": "assert-table-uuid", "uuid": base.table_uuid},
                {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": base.current_id()},
                {"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id},
                {"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id},
                {"type": "assert-default-spec-id", "default-spec-id": base.default_spec_id},
            ],
            "updates": updates,
        });
        Ok(self.send(&self.table_url(), Some(&request))?.parsed::<LoadedTable>()?.metadata)
    }

    /// The sink's options, completed with what the catalog supplies for the bucket.
    pub(super) fn storage_options(&self, table: &LoadedTable) -> TargetOptions {
        let directory = format!("{}/", table.metadata.directory());
        let issued = table.storage_credentials.iter().flatten().filter(|issued| directory.starts_with(&issued.prefix));
        let issued = issued.max_by_key(|issued| issued.prefix.len()).map(|issued| &issued.config);
        let sources = [issued, table.config.as_ref(), Some(&self.properties)];

        let mut options = self.options.clone();
        let Some((bucket, _)) = BucketName::split(&directory) else { return options };
        let account = bucket.azure_account.as_deref().or(self.options.get("azure_account")).unwrap_or_default();
        let (location, credentials): (Supplied, Supplied) = match bucket.provider {
            Provider::S3 => (S3_LOCATION, S3_CREDENTIALS),
            Provider::Google => (&[], GOOGLE_CREDENTIALS),
            Provider::Azure => (&[], AZURE_CREDENTIALS),
        };

        for (option, property) in location.iter().chain(credentials.iter().filter(|_| self.wants_credentials)) {
            let property = property.replace("{account}", account);
            if let Some(value) = sources.iter().flatten().find_map(|source| source.get(&property)) {
                options.0.entry((*option).to_owned()).or_insert_with(|| value.clone());
            }
        }
        if let Some(signer) = &self.signer {
            options.0.entry("region".to_owned()).or_insert_with(|| signer.region.clone());
        }
        options
    }

    fn table_url(&self) -> String {
        format!("{}/tables/{}", self.namespace_url(self.namespace.len()), escaped(&self.name))
    }

    fn namespace_url(&self, levels: usize) -> String {
        let separator = self.properties.get("namespace-separator").map_or("%1F", String::as_str);
        let prefix = self.properties.get("prefix").map_or("", |prefix| prefix.trim_matches('/'));
        let namespace = Vec::from_iter(self.namespace[..levels].iter().map(|level| escaped(level))).join(separator);

        Vec::from_iter([&self.base, prefix, "namespaces", &namespace].into_iter().filter(|part| !part.is_empty()))
            .join("/")
    }

    fn send(&mut self, url: &str, body: Option<&Value>) -> Result<Answer> {
        let answer = self.exchange(self.request(url, body))?;
        // The specification uses 419 for an expired token.
        if matches!(answer.status.as_u16(), 401 | 419) && self.sign_in()? {
            return self.exchange(self.request(url, body));
        }
        Ok(answer)
    }

    fn request(&self, url: &str, body: Option<&Value>) -> RequestBuilder {
        let mut request = body.map_or_else(|| self.http.get(url), |body| self.http.post(url).json(body));
        if self.wants_credentials {
            request = request.header("X-Iceberg-Access-Delegation", "vended-credentials");
        }
        self.token.iter().fold(request, RequestBuilder::bearer_auth)
    }

    /// Obtains a token with OAuth 2 client credentials. Returns false if the sink has none.
    fn sign_in(&mut self) -> Result<bool> {
        if self.options.get("client_id").or(self.options.get("client_secret")).is_none() {
            return Ok(false);
        }

        let url = match self.options.get("oauth_url") {
            Some(_) => http_url(&self.options, "oauth_url")?,
            None => Url::parse(&format!("{}/oauth/tokens", self.base)).map_err(TargetError::invalid)?,
        };
        let form = format!(
            "grant_type=client_credentials&client_id={}&client_secret={}&scope={}",
            escaped(self.options.required("client_id")?),
            escaped(self.options.required("client_secret")?),
            escaped(self.options.get("scope").unwrap_or("catalog")),
        );

        let request = self.http.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);
        self.token = Some(self.exchange(request)?.parsed::<Token>()?.access_token);
        Ok(true)
    }

    fn exchange(&self, request: RequestBuilder) -> Result<Answer> {
        let mut request = request.build()?;
        if let Some(signer) = &self.signer {
            self.requests.wait(signer.sign(&mut request))?.map_err(TargetError::Unavailable)?;
        }

        let request = RequestBuilder::from_parts(self.http.clone(), request);
        let (status, body) = self.requests.wait(exchange(request, METADATA_BYTES_MAX as usize))??;
        Ok(Answer { status, body })
    }
}

impl Answer {
    fn parsed<T: DeserializeOwned>(&self) -> Result<T> {
        if self.status.is_success() {
            return serde_json::from_slice(&self.body).map_err(|error| {
                TargetError::Invalid(format!("the catalog's answer is invalid: {error}; check the option catalog"))
            });
        }

        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let causes = [&body["error"]["message"], &body["error_description"], &body["error"], &body["message"]];
        // After the first line, AWS repeats the signed request with its session token.
        let cause = causes.into_iter().find_map(Value::as_str).and_then(|cause| cause.lines().next());
        let text = format!("the catalog answered {}: {:.500}", self.status, cause.unwrap_or("no details"));
        Err(match self.status.as_u16() {
            401 | 403 | 419 => TargetError::Invalid(format!("{text}; check the credentials and their rights")),
            408 | 409 | 429 | 500.. => TargetError::Unavailable(text),
            _ => TargetError::Invalid(text),
        })
    }
}

/// `None` unless the sink has `auth = 'aws_iam'`.
fn signer(spec: &TargetSpec) -> Result<Option<AwsSigner>> {
    let options = &spec.options;
    let service = checked(options, "signing_name", is_host_name)?.map(|name| name.0);
    if options.choice("auth", &["oauth", "aws_iam"])? == "oauth" {
        return service.map_or(Ok(None), |_| Err(TargetError::invalid("signing_name needs auth = 'aws_iam'")));
    }
    if let Some(name) = ["token", "client_id", "client_secret"].into_iter().find(|name| options.get(name).is_some()) {
        return Err(TargetError::Invalid(format!("auth = 'aws_iam' does not use the option {name}; remove it")));
    }

    let keys = bucket_options(options)?;
    let signer = AwsSigner::new(&http_url(options, "catalog")?, service.as_deref(), &keys, spec.may_use_aws_role);
    signer.map(Some).map_err(TargetError::Invalid)
}

fn escaped(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    text.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
