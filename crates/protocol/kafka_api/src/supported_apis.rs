//! The supported APIs as values: key, versions and access rule. They are generated from the table in `handlers.rs`.

use daybook_auth::Operation;

use crate::wire::ApiKey;

macro_rules! expand_rows {
    ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident,
        $rule:ident $(($operation:ident $(, $message:ident)?))?;)*) => {
        /// The supported APIs, ordered by API key.
        pub const TABLE: &[Row] = &[$(
            Row::new(ApiKey::$api, stringify!($module), $first, $last, Rule::$rule $((Operation::$operation))?)
        ),*];
    };
}

crate::kafka_apis!(expand_rows);

/// One API and its supported versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub(crate) api: ApiKey,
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
    const fn new(api: ApiKey, name: &'static str, first_version: i16, last_version: i16, rule: Rule) -> Self {
        // librdkafka assumes that a broker without Produce version 0 does not support record batches (KAFKA-18659).
        let advertised_first_version = if matches!(api, ApiKey::Produce) { 0 } else { first_version };
        Self { api, rule, name, first_version, last_version, advertised_first_version }
    }

    pub fn key(&self) -> i16 {
        self.api as i16
    }

    pub fn answers(&self, version: i16) -> bool {
        (self.first_version..=self.last_version).contains(&version)
    }

    /// From which version on integers are varints and structs end in tagged fields.
    pub(crate) fn is_flexible(&self, version: i16) -> bool {
        self.api.request_header_version(version) >= 2
    }
}

/// The API with this key, if it is supported.
pub fn find_api(key: i16) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.key() == key)
}
