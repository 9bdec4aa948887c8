//! Writes the data of `daybook demo`. In each step, it places an order and advances earlier ones as events, writes
//! payments in Avro, and writes page views in JSON. So the demo shows event streams, the schema registry and plain
//! topics.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use daybook_client::http::Client;
use daybook_client::positions;
use daybook_client::session::Session;
use daybook_format::Codec;
use daybook_kafka_client::{Acks, Cluster, partition_of_key};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::TimestampMs;
use daybook_world::{Clock, RealClock};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use serde_json::{Value, json};

use super::{PAGE_VIEWS, PAYMENTS, setup};

/// The average.
pub const PAGE_VIEWS_PER_STEP: usize = 30;
/// Steps that run at once, so that no page of the console starts empty.
const FIRST_STEPS: u64 = 24;
/// Too large for a floating-point number, as the ids of payment providers often are.
const FIRST_PAYMENT_ID: u64 = 7_300_000_000_000_000_000;

const PRODUCTS: [&str; 6] = ["espresso", "sencha", "grinder", "kettle", "mug", "teapot"];
const CUSTOMERS: [&str; 8] = ["amara", "bruno", "chen", "dalia", "emil", "farah", "goran", "hana"];
const CITIES: [&str; 5] = ["Lisbon", "Nairobi", "Osaka", "Quito", "Tallinn"];

pub struct Shop {
    cluster: Cluster,
    client: Client,
    /// One for each version of the schema.
    payment_codecs: [Codec; 2],
    last_order: u64,
    rng: StdRng,
}

#[derive(Serialize)]
struct Order {
    id: u64,
    customer: &'static str,
    product: &'static str,
    quantity: u32,
    /// An order without it cannot be shipped.
    city: Option<&'static str>,
    status: &'static str,
}

impl Shop {
    /// Creates everything that the shop writes to, and writes its first orders.
    pub async fn open(session: &Session, client: Client, sql: SocketAddr) -> anyhow::Result<Self> {
        let mut cluster = session.connect().await?;
        setup::create_topics(&mut cluster).await?;
        let payment_codecs = [setup::register_payments(&client, false)?, setup::register_payments(&client, true)?];
        setup::create_definitions(session, sql)?;

        let mut shop = Self { cluster, client, payment_codecs, last_order: 0, rng: StdRng::seed_from_u64(0) };
        for _ in 0..FIRST_STEPS {
            shop.step().await?;
        }

        let partitions = positions::select(&mut shop.cluster, PAYMENTS, &[]).await?;
        let ends = positions::ends(&mut shop.cluster, &partitions).await?;
        shop.cluster.commit_offsets("nightly-export", &ends).await?;
        Ok(shop)
    }

    /// Places one order, and advances two earlier ones.
    pub async fn step(&mut self) -> anyhow::Result<()> {
        self.last_order += 1;
        self.append("OrderPlaced", &Order::new(self.last_order, "placed"))?;

        let is_cancelled = |id: u64| id.is_multiple_of(9);
        let shipped = Order::new(self.last_order.saturating_sub(10), "shipped");
        if shipped.id > 0 && !is_cancelled(shipped.id) && shipped.city.is_some() {
            self.append("OrderShipped", &shipped)?;
        }

        match self.last_order.saturating_sub(4) {
            0 => {}
            id if is_cancelled(id) => self.append("OrderCancelled", &Order::new(id, "cancelled"))?,
            id => self.pay(&Order::new(id, "paid")).await?,
        }
        self.view_pages().await
    }

    fn append(&self, event_type: &str, order: &Order) -> anyhow::Result<()> {
        let events = json!([{ "type": event_type, "data": order, "tags": [format!("customer:{}", order.customer)] }]);
        self.client.post::<Value>(&format!("/streams/order-{}", order.id), &events.to_string())?;
        Ok(())
    }

    async fn pay(&mut self, order: &Order) -> anyhow::Result<()> {
        self.append("OrderPaid", order)?;

        let Order { id, customer, .. } = *order;
        let mut payment = json!({ "payment_id": FIRST_PAYMENT_ID + id, "order_id": id, "customer": customer });
        let has_method = id > FIRST_STEPS / 2;
        if has_method {
            payment["method"] = choose(&mut self.rng, &["card", "transfer", "voucher"]).into();
        }

        let value = self.payment_codecs[usize::from(has_method)].encode(payment.to_string().as_bytes());
        self.produce(PAYMENTS, vec![(format!("order-{id}"), value.map_err(anyhow::Error::msg)?)]).await
    }

    /// The rate rises and falls, and one page is far more popular than the others.
    async fn view_pages(&mut self) -> anyhow::Result<()> {
        let rng = &mut self.rng;
        let factor = rng.random_range(0.9..1.1) + 0.25 * (self.last_order as f64 / 15.0).sin();

        let view = |_| {
            let product = choose(rng, &PRODUCTS);
            let page = if rng.random_bool(0.55) { "/sale".to_owned() } else { format!("/products/{product}") };
            let visitor = choose(rng, &CUSTOMERS);
            let duration_ms = rng.random_range(200..9_000);
            let value = json!({ "page": page, "visitor": visitor, "duration_ms": duration_ms });
            (page, value.to_string().into_bytes())
        };
        let views = (0..(PAGE_VIEWS_PER_STEP as f64 * factor) as usize).map(view).collect();
        self.produce(PAGE_VIEWS, views).await
    }

    async fn produce(&mut self, topic: &str, records: Vec<(String, Vec<u8>)>) -> anyhow::Result<()> {
        let partitions = self.cluster.topic(topic, false).await?.partitions.len().try_into()?;
        let mut batches = BTreeMap::new();
        for (key, value) in records {
            let batch = batches.entry(partition_of_key(key.as_bytes(), partitions));
            let batch = batch.or_insert_with(|| BatchBuilder::new(Compression::None));
            batch.push(TimestampMs(RealClock.now_ms()), Some(key.as_bytes()), Some(&value), &[]);
        }

        for (partition, batch) in batches {
            self.cluster.produce(topic, partition, Acks::All, &batch.build()?).await?;
        }
        Ok(())
    }
}

impl Order {
    /// The id determines the contents, so the shop stores no orders.
    fn new(id: u64, status: &'static str) -> Self {
        let rng = &mut StdRng::seed_from_u64(id);
        let lacks_city = id % if id < FIRST_STEPS { 3 } else { 120 } == 2;
        let city = (!lacks_city).then(|| choose(rng, &CITIES));
        Self {
            id,
            customer: choose(rng, &CUSTOMERS),
            product: choose(rng, &PRODUCTS),
            quantity: rng.random_range(1..4),
            city,
            status,
        }
    }
}

fn choose(rng: &mut StdRng, names: &[&'static str]) -> &'static str {
    names[rng.random_range(0..names.len())]
}
