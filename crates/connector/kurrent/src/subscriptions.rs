//! Copies the persistent subscriptions of KurrentDB, so that their consumers can continue in Daybook.
//!
//! This happens once, during the *promotion* that ends the import. Each subscription gets its settings, and starts
//! after the event at its upstream checkpoint.

use std::fmt::Display;
use std::ops::Bound;

use daybook_connector_api::source::{CaptureError, SourceContext};
use daybook_connector_statements::source::Promotion;
use daybook_event_store::StreamName;
use daybook_queues::persistent_subscription::{
    ALL, ConsumerStrategy, Definition, FilterText, ManageError, Settings, Source, StartFrom, SubscriptionName,
    Subscriptions,
};
use daybook_types::StreamVersion;

use crate::client::Client;
use crate::event::{AllPosition, is_excluded};
use crate::positions::first_from;
use crate::proto::event_store::client::persistent_subscriptions::SubscriptionInfo;

/// Warns about what a promotion would leave behind.
pub(crate) async fn examine(context: &SourceContext, client: &Client) -> Result<Vec<String>, CaptureError> {
    let mut warnings = Vec::new();
    for info in listed(context, client).await? {
        let name = SubscriptionName::new(&info.event_source, &info.group_name);
        match source_of(context, &info) {
            Ok(_) if info.parked_message_count > 0 => warnings
                .push(format!("the parked events of subscription {name} are not copied: handle them in KurrentDB")),
            Ok(Some(_)) => {}
            Ok(None) => warnings.push(format!("subscription {name} is not copied, because its stream is not")),
            Err(error) if context.source.promotion == Promotion::None => warnings.push(error.what),
            Err(error) => return Err(error),
        }
    }
    Ok(warnings)
}

/// Can be repeated. If a subscription already exists here, it keeps its filter and its parked events, and gets the
/// upstream settings and checkpoint.
pub(crate) async fn copy(context: &SourceContext, client: &Client, local: &Subscriptions) -> Result<(), CaptureError> {
    for info in listed(context, client).await? {
        let Some(source) = source_of(context, &info)? else { continue };
        let start_from = start_of(context, client, &source, &info).await?;
        let definition =
            Definition { source, group: info.group_name.clone(), settings: settings_of(&info, start_from) };

        let stored = match local.create(definition.clone()).await {
            Ok(()) | Err(ManageError::Exists(_)) => local.reset(definition.clone()).await,
            refused => refused,
        };
        stored.map_err(|error| failed(format!("{}: {error}", definition.name())))?;
    }
    Ok(())
}

async fn listed(context: &SourceContext, client: &Client) -> Result<Vec<SubscriptionInfo>, CaptureError> {
    if context.source.options().flag("subscriptions", true)? { client.subscriptions().await } else { Ok(Vec::new()) }
}

/// What the subscription reads: `$all`, one stream, or a stream of links such as `$ce-order`. `None` if its stream is
/// not imported.
fn source_of(context: &SourceContext, info: &SubscriptionInfo) -> Result<Option<Source>, CaptureError> {
    let name = SubscriptionName::new(&info.event_source, &info.group_name).to_string();
    if info.event_source == ALL && context.shard().subscriptions().iter().all(|(known, _)| *known != name) {
        let what =
            format!("KurrentDB does not report the filter of subscription {name}: create it here before the promotion");
        return Err(CaptureError::new(what).remedy("The promotion then sets its position and its settings."));
    }

    Ok(match Source::named(&info.event_source, FilterText::default()) {
        Source::Stream(stream) if is_excluded(&stream, &context.source.options().text_or("exclude", "")) => None,
        source => Some(source),
    })
}

async fn start_of(
    context: &SourceContext,
    client: &Client,
    source: &Source,
    info: &SubscriptionInfo,
) -> Result<StartFrom, CaptureError> {
    let checkpoint = &info.last_checkpointed_event_position;
    let start = &info.start_from;
    // A start that is not a position is -1, which means the end.
    if let Source::All(_) = source {
        return match AllPosition::parse(checkpoint)
            .map(Bound::Excluded)
            .or(AllPosition::parse(start).map(Bound::Included))
        {
            // `first_from` translates the upstream position to the local one from which the same events follow.
            Some(from) => first_from(context, from).await.map(|position| StartFrom::At(position.0)),
            None => Ok(StartFrom::End),
        };
    }

    match (checkpoint.parse().map(|last: u64| last.saturating_add(1)).or(start.parse()), source) {
        (Err(_), _) => Ok(StartFrom::End),
        (Ok(0), _) => Ok(StartFrom::Start),
        (Ok(next), Source::Stream(_)) => Ok(StartFrom::At(next)),
        (Ok(next), _) => after_link(context, client, &info.event_source, next - 1).await,
    }
}

/// Translates a checkpoint in a `$ce-` or `$et-` stream. KurrentDB numbers the links in these streams consecutively,
/// whereas Daybook uses the positions of their events in `$all`. So this follows the link with that `version` to its
/// event. A link to an event that was not imported is passed over.
async fn after_link(
    context: &SourceContext,
    client: &Client,
    stream: &str,
    version: u64,
) -> Result<StartFrom, CaptureError> {
    let mut links = client.read_backwards(stream, version).await?;
    let catalog = context.shard().catalog();
    while let Some(link) = links.next().await? {
        let Some((stream, version)) = target_of(&link.content.data) else { continue };
        let topic = catalog.topic(stream.topic().as_str());
        let Some(topic) = topic.filter(|topic| topic.is_mirror_of(&context.source.name)) else { continue };

        let found = context.shard().streams().locations(topic.id, stream.as_str().as_bytes(), version, version.next());
        if let Some((_, location)) = found.map_err(failed)?.first() {
            return Ok(StartFrom::At(location.position.next().0));
        }
    }
    Ok(StartFrom::Start)
}

fn target_of(link: &[u8]) -> Option<(StreamName, StreamVersion)> {
    let (version, stream) = std::str::from_utf8(link).ok()?.split_once('@')?;
    Some((StreamName::new(stream).ok()?, StreamVersion(version.parse::<i64>().ok()?.try_into().ok()?)))
}

fn settings_of(info: &SubscriptionInfo, start_from: StartFrom) -> Settings {
    let count = |number: i32| u32::try_from(number).unwrap_or(0);
    Settings {
        resolve_links: info.resolve_link_tos,
        start_from,
        extra_statistics: info.extra_statistics,
        message_timeout_ms: count(info.message_timeout_milliseconds).into(),
        max_retry_count: count(info.max_retry_count),
        live_buffer_size: count(info.live_buffer_size),
        read_batch_size: count(info.read_batch_size),
        history_buffer_size: count(info.buffer_size),
        checkpoint_after_ms: count(info.check_point_after_milliseconds).into(),
        min_checkpoint_count: count(info.min_check_point_count),
        max_checkpoint_count: count(info.max_check_point_count),
        max_subscriber_count: count(info.max_subscriber_count),
        strategy: ConsumerStrategy::named(&info.named_consumer_strategy).unwrap_or_default(),
        backoff: None,
    }
}

fn failed(cause: impl Display) -> CaptureError {
    CaptureError::new(format!("cannot copy a persistent subscription: {cause}"))
        .remedy("Correct it in KurrentDB, or set the option subscriptions = false.")
}
