//! Creates what the shop of `daybook demo` needs on the new server: a read-only user, topics, schemas, and SQL tables
//! and views.

use std::net::SocketAddr;

use anyhow::Context;
use daybook_auth::{Operation, Resource, ResourceType};
use daybook_client::http::Client;
use daybook_client::session::Session;
use daybook_format::Codec;
use daybook_http_api::access::AclDocument;
use daybook_kafka_client::{Cluster, NewTopic};
use daybook_types::{Schema, SchemaKey, SchemaType};
use serde_json::{Value, json};

use super::{PAGE_VIEWS, PAYMENTS, VIEWER};
use crate::commands::sql;

pub fn create_viewer(client: &Client) -> anyhow::Result<()> {
    use Operation::{Describe, DescribeConfigs, Read};
    use ResourceType::{Category, Group, Sink, Subject, Topic, TransactionalId, View};

    let (name, password) = VIEWER;
    client.post::<Value>("/users", &json!({ "name": name, "password": password }).to_string())?;

    // Reading as a member of a group would also permit changing its offsets.
    let all = |resource_type| Resource { resource_type, name: "*" };
    let reads = [Topic, Category, View, Subject].map(|kind| all(kind).allow(name, Read));
    let lists = [all(Group), all(Sink), all(TransactionalId), Resource::CLUSTER].map(|on| on.allow(name, Describe));
    let configs = [all(Topic), all(Group), all(Subject), Resource::CLUSTER].map(|on| on.allow(name, DescribeConfigs));

    let rules: Vec<_> = reads.iter().chain(&lists).chain(&configs).map(AclDocument::from).collect();
    client.post::<Value>("/acls", &serde_json::to_string(&rules)?)?;
    Ok(())
}

pub async fn create_topics(cluster: &mut Cluster) -> anyhow::Result<()> {
    let payments = [("daybook.contract.acknowledge", "durable"), ("daybook.contract.replay.ms", "86400000")];
    let page_views = [("retention.ms", "300000"), ("segment.ms", "20000"), ("daybook.contract.outage.ms", "120000")];

    let topics: [(_, _, &[_]); 3] =
        [("order", 1, &[("daybook.streams", "true")]), (PAYMENTS, 3, &payments), (PAGE_VIEWS, 6, &page_views)];
    for (name, partitions, configs) in topics {
        let configs = configs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let topic = NewTopic { name: name.to_owned(), partitions: Some(partitions), replication: None, configs };
        cluster.create_topic(&topic).await?;
    }
    Ok(())
}

/// Registers the next version of the schema of payments. The second one adds the field `method`.
pub fn register_payments(client: &Client, has_method: bool) -> anyhow::Result<Codec> {
    let required = [("payment_id", "long"), ("order_id", "long"), ("customer", "string")];
    let mut fields = Vec::from(required.map(|(name, kind)| json!({ "name": name, "type": kind })));
    fields.extend(has_method.then(|| json!({ "name": "method", "type": "string", "default": "card" })));
    let schema = json!({ "type": "record", "name": "Payment", "namespace": "shop", "fields": fields });

    let subject = format!("{PAYMENTS}-value");
    let schema = Schema { schema_type: SchemaType::Avro, text: schema.to_string(), ..Schema::default() };
    client.wait(client.registry.register(&subject, &schema))?;

    let schema = client.wait(client.registry.schema(&SchemaKey::Latest(subject)))?;
    let schema = schema.context("the schema of payments was deleted")?;
    Ok(Codec::new(schema.id, &schema.source, None)?)
}

pub fn create_definitions(session: &Session, address: SocketAddr) -> anyhow::Result<()> {
    let mut client = sql::Client::connect(&address.to_string(), &session.credentials)?;
    include_str!("shop.sql").split_terminator(";\n").try_for_each(|text| client.execute(text.trim(), None).map(drop))
}
