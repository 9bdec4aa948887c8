//! The supported APIs as values: key, versions and access rule. They are generated from the table in `handlers.rs`.

use daybook_auth::Operation;

use crate::wire::ApiKey;

macro_rules! expand_rows {
    ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident,
        $rule:ident $(($operation:ident $(, $message:ident)?))?;)*) => {
        /// The supported APIs that the message library knows, ordered by API key.
        pub const TABLE: &[Row] = &[$(
            Row::new(Api::Library(ApiKey::$api), stringify!($module), $first, $last, Rule::$rule $((Operation::$operation))?)
        ),*];
    };
}

crate::kafka_apis!(expand_rows);

/// The APIs that the message library lacks. Their modules decode with a `Reader` and respond with a `ResponseEncoder`.
const WITH_OWN_CODEC: &[Row] = &[
    Row::new(Api::StreamsGroupHeartbeat, "streams_group_heartbeat", 0, 0, Rule::InHandler),
    Row::new(Api::StreamsGroupDescribe, "streams_group_describe", 0, 0, Rule::InHandler),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    Library(ApiKey),
    StreamsGroupHeartbeat,
    StreamsGroupDescribe,
}

impl PartialEq<ApiKey> for Api {
    fn eq(&self, key: &ApiKey) -> bool {
        *self == Self::Library(*key)
    }
}

/// One API and its supported versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub(crate) api: Api,
    pub(crate) rule: Rule,
    pub name: &'static str,
    pub first_version: i16,
    pub last_version: i16,
    /// The minimum version that ApiVersions reports, which may be lower than the supported one.
    pub advertised_first_version: i16,
}

/// Who may use an API. Every row of the API table has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Every client, even before it has signed in.
    Public,
    /// Every client that has signed in.
    SignedIn,
    /// The dispatcher checks this operation on the cluster.
    Cluster(Operation),
    /// The dispatcher checks this operation on the request's `group_id`.
    Group(Operation),
    /// The dispatcher checks this operation on the request's `transactional_id`.
    TransactionalId(Operation),
    /// The handler checks, because items of the response are denied or left out one by one.
    InHandler,
}

impl Row {
    const fn new(api: Api, name: &'static str, first_version: i16, last_version: i16, rule: Rule) -> Self {
        // librdkafka assumes that a broker without Produce version 0 does not support record batches (KAFKA-18659).
        let advertised_first_version = if matches!(api, Api::Library(ApiKey::Produce)) { 0 } else { first_version };
        Self { api, rule, name, first_version, last_version, advertised_first_version }
    }

    pub fn key(&self) -> i16 {
        match self.api {
            Api::Library(key) => key as i16,
            Api::StreamsGroupHeartbeat => 88,
            Api::StreamsGroupDescribe => 89,
        }
    }

    #[cfg(test)]
    pub(crate) fn library_key(&self) -> ApiKey {
        ApiKey::try_from(self.key()).expect("a row of TABLE")
    }

    pub fn answers(&self, version: i16) -> bool {
        (self.first_version..=self.last_version).contains(&version)
    }

    /// From which version on integers are varints and structs end in tagged fields.
    pub(crate) fn is_flexible(&self, version: i16) -> bool {
        !matches!(self.api, Api::Library(key) if key.request_header_version(version) < 2)
    }
}

/// All supported APIs.
pub(crate) fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().chain(WITH_OWN_CODEC)
}

/// The API with this key, if it is supported.
pub fn find_api(key: i16) -> Option<&'static Row> {
    rows().find(|row| row.key() == key)
}
