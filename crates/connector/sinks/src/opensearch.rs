//! `INTO OPENSEARCH`: the target that writes a sink to an index in OpenSearch or Elasticsearch
//! (`docs/reference/sinks/opensearch.md`).
//!
//! Each row is a document. External versions order the writes of a document, but the server forgets the version of a
//! deleted one. A late write of a former leader could then bring it back. So each connection of the sink, which is
//! numbered by its *epoch*, writes through its own alias, and the next one removes that alias.
//!
//! There are no transactions. The position of the sink is stored after the documents, in another index.
//!
//! A *claim* begins a connection: it stores the new epoch, and returns the stored position. A sink either keeps one
//! document for each key (*upserts*), or *appends* rows, whose ids come from their place in the log. Only appends can
//! go to a data stream or an alias, which `rolls_over` to new indexes. Through [`Contents`], the runtime reads the
//! index back to compare it with the input.
//!
//! `index` is the index with the rows, and its *writers* are the epochs that have an alias. `document` is this sink's
//! document in the index of positions. Its `history` identifies the index as the sink last saw it. `follow_history`
//! updates that, and returns false if the documents that were written earlier may be lost. A row `is_new` if no earlier
//! connection can have sent it.

mod bulk;
mod client;
mod field_types;
mod history;
mod index_and_mapping;
mod nested_fields;
mod position;

use std::collections::{HashMap, HashSet};

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::sink::row_text::RowText;
use daybook_connector_api::sink::target_names::fill_template;
use daybook_connector_api::sink::{
    BatchRefusals, Contents, Delivery, Epoch, PositionOption, RefusedRow, SeparateTargets, ServerOption, SinkBatch,
    SinkMode, SinkPosition, SinkTableName, StoredRow, Target, TargetError, TargetGroup, TargetKind, TargetOptions,
    TargetSpec, WriteVersion,
};
use daybook_value::JsonRows;
use reqwest::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use self::bulk::{Action, Bulk};
use self::client::{Client, Shards};
use self::index_and_mapping::Index;
use self::position::PositionDocument;

pub const KIND: TargetKind = TargetKind {
    names: &["opensearch", "elasticsearch"],
    keeps_earlier_rows: false,
    options: &["index", "refresh", "overwrite"],
    tuning_options: &["refresh", "overwrite"],
    address_options: &["url", "user", "position_index"],
    server_options: &[ServerOption::Url("url")],
    location_options: &["index", "url"],
    position_option: Some(PositionOption { name: "position_index", target: "index", address: "url" }),
    secret_options: &["password", "api_key", "token"],
    name_target,
    targets,
    local_path: |_| None,
    connect: |specs| Box::pin(connect(specs)),
    sign_in: |spec| Box::pin(sign_in(spec)),
};

/// The name of an index cannot have capital letters.
fn name_target(options: &mut TargetOptions, sink: &str, name: &SinkTableName) -> Result<(), TargetError> {
    let name = SinkTableName { schema: name.schema.to_ascii_lowercase(), table: name.table.to_ascii_lowercase() };
    fill_template(options, "index", &format!("{}-{{table}}", sink.to_lowercase()), &name)
}

fn targets(spec: &TargetSpec) -> Result<Vec<String>, TargetError> {
    Ok(vec![index_name(spec)?])
}

fn index_name(spec: &TargetSpec) -> Result<String, TargetError> {
    index_and_mapping::name_in(spec, "index", &spec.name.to_lowercase())
}

/// A longer id fails the whole request.
const ID_BYTES_MAX: usize = 512;
const BATCH_ROWS_MAX: usize = 4096;
const SCAN_ROWS_MAX: usize = 500;
const SCROLL_LIFETIME: &str = "2m";

struct OpenSearchTarget {
    spec: TargetSpec,
    client: Client,
    index: Index,
    document: PositionDocument,
    refreshes: bool,
    has_uncommitted_writes: bool,
    /// Whether a search finds the documents of earlier connections.
    sees_earlier_writes: bool,
    scroll_id: Option<String>,
}

#[derive(Deserialize)]
struct Page {
    _scroll_id: Option<String>,
    _shards: Shards,
    timed_out: bool,
    hits: Hits,
}

#[derive(Deserialize)]
struct Hits {
    hits: Vec<Hit>,
}

#[derive(Deserialize)]
struct Hit {
    _id: String,
    /// The bytes that were written, unless the index does not store them.
    _source: Option<Box<RawValue>>,
}

async fn sign_in(spec: TargetSpec) -> Result<(), TargetError> {
    let index = index_name(&spec)?;
    let answer = Client::connect(&spec.options, &index).await?.get(&format!("{index}/_alias")).await?;

    // The sink creates a missing index.
    if answer.status == 404 { Ok(()) } else { answer.check() }
}

async fn connect(specs: Vec<TargetSpec>) -> Result<Box<dyn TargetGroup>, TargetError> {
    let client = Client::connect(&specs[0].options, &index_name(&specs[0])?).await?;
    SeparateTargets::connect(specs, move |spec| connect_table(spec, client.clone())).await
}

async fn connect_table(spec: TargetSpec, client: Client) -> Result<Box<dyn Target>, TargetError> {
    let refreshes = spec.options.parsed("refresh")?.unwrap_or(false);
    let name = index_name(&spec)?;
    let positions = index_and_mapping::name_in(&spec, "position_index", "daybook-sinks")?;
    if name == positions {
        return Err(TargetError::Invalid(format!("{name} stores the positions of sinks; choose another index")));
    }

    let document = PositionDocument::open(&client, &positions, &name).await?;
    let index = Index::prepare(&client, &spec, name, document.state.sink.as_deref()).await?;

    Ok(Box::new(OpenSearchTarget {
        spec,
        client,
        index,
        document,
        refreshes,
        has_uncommitted_writes: false,
        sees_earlier_writes: false,
        scroll_id: None,
    }))
}

#[async_trait]
impl Target for OpenSearchTarget {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.document.read(&self.client).await?;
        let writers = self.index.writers(&self.client).await?;
        let state = &mut self.document.state;
        let highest = writers.iter().copied().fold(state.epoch, Epoch::max);
        if highest > epoch {
            return Err(TargetError::Fenced(highest));
        }

        // The position does not describe an index that was created again or restored from a snapshot.
        if !self.index.follow_history(&self.client, &mut state.history).await? {
            state.position = None;
        }
        state.sink = Some(self.spec.owner());
        state.epoch = epoch;

        // The document is stored before and after the alias is replaced. If two writers claim at once, both can add
        // their alias, but the second store then fails for one of them before it writes a row.
        self.document.store(&self.client).await?;
        self.index.replace_writers(&self.client, &writers, epoch).await?;
        self.document.store(&self.client).await?;
        self.document.state.position.as_deref().map(SinkPosition::decode).transpose()
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        let written = self.written_ids(batch).await?;
        let mut text = RowText::of(batch)?;
        let json = batch.json()?.with_json_in(&self.index.arrays);
        let mut refusals = BatchRefusals::new(&batch.order_keys);
        let action = if self.spec.mode == SinkMode::Upsert { Action::Index(batch.version) } else { Action::Create };

        for rows in self.requests_of(batch) {
            let mut bulk = Bulk::default();
            for row in rows {
                let id = self.id(batch, &mut text, row);
                if batch.deletes[row] {
                    // A key without a valid id was never written.
                    id.iter().for_each(|id| bulk.add(row, Action::Delete(batch.version), id, None));
                    continue;
                }
                match (id, source(&json, row)) {
                    (Ok(id), _) if written.contains(&id) || !refusals.admits(row) => {}
                    (Ok(id), Ok(source)) => bulk.add(row, action, &id, Some(&source)),
                    (Err(reason), _) | (_, Err(reason)) => refusals.refuse(row, reason),
                }
            }
            refusals.extend(self.send(bulk).await?);
        }
        Ok(refusals.into_rows())
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        if std::mem::take(&mut self.has_uncommitted_writes) && self.refreshes {
            self.index.refresh(&self.client).await?;
        }
        self.check_idle().await?;

        self.document.state.position = Some(position.encode());
        self.document.store(&self.client).await
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        match self.index.follow_history(&self.client, &mut self.document.state.history).await? {
            true => self.index.follow_rollover(&self.client, &self.spec).await,
            false => Err(TargetError::Unavailable(format!("{} was replaced, restored or restarted", self.index.name))),
        }
    }

    async fn missing_rows(&mut self, batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError> {
        let (rows, ids): (Vec<_>, Vec<_>) = self.valid_ids(batch)?.into_iter().unzip();
        if ids.is_empty() {
            return Ok(Some(Vec::new()));
        }

        // Unlike a search, this needs no refresh. The answer for a shard that is unavailable has no field `found`.
        let path = format!("{}/_mget?_source=false", self.index.name);
        let request = json!({"ids": ids});
        let answer: Value = self.client.send(Method::POST, &path, &request).await?.json()?;
        let documents = rows.into_iter().zip(answer["docs"].as_array().into_iter().flatten());
        Ok(Some(documents.filter(|(_, document)| document["found"] == false).map(|(row, _)| row).collect()))
    }

    /// The indexes of a data stream or an alias can expire. They are never reported as empty, because that would not
    /// show a loss.
    async fn is_empty(&mut self) -> Result<bool, TargetError> {
        if self.index.rolls_over || self.has_uncommitted_writes || self.index.has_visible_rows(&self.client).await? {
            return Ok(false);
        }
        Ok(!self.index.has_rows(&self.client).await?)
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        if self.spec.mode == SinkMode::Upsert { Some(self) } else { None }
    }

    fn delivery(&self) -> Delivery {
        Delivery { batch_rows_max: BATCH_ROWS_MAX, ..Delivery::default() }
    }
}

#[async_trait]
impl Contents for OpenSearchTarget {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        let (path, request) = if restart {
            self.end_scroll().await;
            self.index.refresh(&self.client).await?;
            let path =
                format!("{}/_search?scroll={SCROLL_LIFETIME}&allow_partial_search_results=false", self.index.name);
            (path, json!({"size": SCAN_ROWS_MAX, "sort": ["_doc"]}))
        } else {
            ("_search/scroll".to_owned(), json!({"scroll": SCROLL_LIFETIME, "scroll_id": self.scroll_id}))
        };

        let page: Page = self.client.send(Method::POST, &path, &request).await?.json()?;
        self.scroll_id.clone_from(&page._scroll_id);
        page.check()?;
        if page.hits.hits.is_empty() {
            self.end_scroll().await;
            return Ok(None);
        }

        let rows = page.hits.hits.into_iter().map(|hit| {
            let source = hit._source.as_deref().map_or("", RawValue::get);
            StoredRow { value: Some(Bytes::copy_from_slice(source.as_bytes())), id: hit._id.into() }
        });
        Ok(Some(rows.collect()))
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        let mut text = RowText::of(batch)?;
        let json = batch.json()?.with_json_in(&self.index.arrays);
        let rows = (0..batch.rows.num_rows()).map(|row| {
            let id = self.id(batch, &mut text, row).ok()?;
            let source = source(&json, row).ok()?;
            Some(StoredRow { id: id.into(), value: Some(source.into()) })
        });
        Ok(rows.collect())
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let mut text = RowText::of(batch)?;
        Ok((0..batch.rows.num_rows()).map(|row| self.id(batch, &mut text, row).ok().map(Bytes::from)).collect())
    }

    async fn remove(&mut self, ids: &[Bytes], version: WriteVersion) -> Result<(), TargetError> {
        let mut bulk = Bulk::default();
        for (row, id) in ids.iter().enumerate() {
            bulk.add(row, Action::Delete(version), &String::from_utf8_lossy(id), None);
        }
        self.send(bulk).await?.pop().map_or(Ok(()), |refused| Err(TargetError::Invalid(refused.reason)))
    }
}

impl OpenSearchTarget {
    fn id(&self, batch: &SinkBatch, text: &mut RowText, row: usize) -> Result<String, String> {
        if let Some(origin) = batch.append_id(row) {
            return Ok(format!("{}-{origin}", self.spec.id.simple()));
        }

        let key = text.key(row, &self.spec.key)?;
        match key.len() {
            // An id cannot be empty, and no key has this text.
            0 => Ok("\\E".to_owned()),
            1..=ID_BYTES_MAX => Ok(key),
            bytes => {
                Err(format!("the key has {bytes} bytes, but an id can have {ID_BYTES_MAX}; use a hash as the key"))
            }
        }
    }

    /// The ids of the rows that have one, each with the index of its row.
    fn valid_ids(&self, batch: &SinkBatch) -> Result<Vec<(usize, String)>, TargetError> {
        let mut text = RowText::of(batch)?;
        Ok((0..batch.rows.num_rows()).filter_map(|row| Some((row, self.id(batch, &mut text, row).ok()?))).collect())
    }

    /// The ids of the appends that an earlier connection has written. An index refuses a repeated id, but after a rollover
    /// the document is in another index than the one that gets the writes.
    async fn written_ids(&mut self, batch: &SinkBatch) -> Result<HashSet<String>, TargetError> {
        if !self.index.rolls_over || !batch.is_new.contains(&false) {
            return Ok(HashSet::new());
        }
        if !std::mem::replace(&mut self.sees_earlier_writes, true) {
            self.index.refresh(&self.client).await?;
        }

        let ids = Vec::from_iter(self.valid_ids(batch)?.into_iter().map(|(_, id)| id));
        let path = format!("{}/_search?allow_partial_search_results=false&ignore_unavailable=true", self.index.name);
        let request = json!({"size": ids.len(), "_source": false, "query": {"ids": {"values": ids}}});
        let page: Page = self.client.send(Method::POST, &path, &request).await?.json()?;
        page.check()?;
        Ok(page.hits.hits.into_iter().map(|hit| hit._id).collect())
    }

    /// Divides the rows into requests. The items of a request succeed or fail independently, so an append can be sent only
    /// after the answer for the previous row with its key.
    ///
    /// The records of a topic all have the same fields, and their documents contain their offsets. They need only one request.
    fn requests_of(&self, batch: &SinkBatch) -> Vec<Vec<usize>> {
        let mut requests = vec![Vec::new()];
        let mut last_requests = HashMap::<u128, usize>::new();
        for row in 0..batch.rows.num_rows() {
            let key = batch.order_keys.get(row).copied().flatten().filter(|_| !self.spec.is_records);
            let request = key.map_or(0, |key| *last_requests.entry(key).and_modify(|last| *last += 1).or_insert(0));
            requests.resize(requests.len().max(request + 1), Vec::new());
            requests[request].push(row);
        }
        requests
    }

    async fn send(&mut self, bulk: Bulk) -> Result<Vec<RefusedRow>, TargetError> {
        self.index.follow_rollover(&self.client, &self.spec).await?;
        self.has_uncommitted_writes = true;
        bulk.send(&self.client, &self.index.bulk_path(self.document.state.epoch)).await
    }

    /// A failure is harmless, since a scroll also expires.
    async fn end_scroll(&mut self) {
        if let Some(id) = self.scroll_id.take() {
            let request = json!({"scroll_id": id});
            let _ = self.client.send(Method::DELETE, "_search/scroll", &request).await;
        }
    }
}

impl Page {
    /// Fails if the page can lack documents.
    fn check(&self) -> Result<(), TargetError> {
        self._shards.check()?;
        if self.timed_out { Err(TargetError::unavailable("reading the index timed out on the server")) } else { Ok(()) }
    }
}

/// A document must be on one line. In JSON, a line break can only be white space.
fn source(json: &JsonRows, row: usize) -> Result<String, String> {
    let object = json.object(row).map_err(|error| error.to_string())?;
    Ok(if object.contains('\n') { object.replace('\n', " ") } else { object })
}
