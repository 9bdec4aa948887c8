//! Handles KurrentDB's gRPC call `Read`, which serves several purposes. Its options choose one stream or `$all`, and
//! either a number of events or a subscription that continues with new ones.
//!
//! This file parses the options, and passes the call to `read_stream.rs`, `read_all.rs` or `subscribe.rs`.
//!
//! `$all` is the sequence of all events. A *virtual* stream (`$ce-<category>` or `$et-<type>`) is not stored, and is
//! read as `$all` with a filter. A *checkpoint* tells a subscriber how far the server has searched. A *link* is an
//! event that refers to another event. `commit_position` converts between the store's *positions*, which number all
//! events from 0, and the client's, which start at 1.

use daybook_event_store::{AllFrom, Direction, EventStore, StreamFrom, StreamName};
use daybook_types::StreamVersion;
use futures::stream::BoxStream;
use tonic::Status;

use super::category_and_type_streams::Virtual;
use super::filter::EventFilter;
use super::ids::{self, IdForm};
use super::options::Options;
use super::{commit_position, error_code, read_all, read_stream, response_stream, subscribe};
use crate::proto::event_store::client::streams::read_req::options::{
    self as asked, AllOptions, CountOption, FilterOption, ReadDirection, StreamOption, StreamOptions, all_options,
    stream_options, uuid_option,
};
use crate::proto::event_store::client::streams::{ReadReq, ReadResp, read_req};

/// A parsed read request.
#[derive(Debug)]
pub(super) struct ParsedRead {
    pub(super) source: Source,
    pub(super) direction: Direction,
    pub(super) amount: Amount,
    pub(super) how: EventFormat,
}

#[derive(Debug)]
pub(super) enum Source {
    Stream {
        name: StreamName,
        from: StreamFrom,
    },
    Virtual {
        stream: Virtual,
        name: StreamName,
        from: StreamFrom,
    },
    /// `checkpoint_interval`: events looked at between two checkpoints; none without a filter.
    All {
        from: AllFrom,
        wanted: EventFilter,
        checkpoint_interval: Option<usize>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Amount {
    Events(u64),
    /// Existing events and all future ones.
    Subscription,
}

/// How events are shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventFormat {
    pub(super) follow_links: bool,
    pub(super) id_form: IdForm,
    /// The client understands messages about the ends of a stream.
    pub(super) send_stream_bounds: bool,
}

pub(super) fn read(
    store: &EventStore,
    options: &Options,
    request: ReadReq,
) -> Result<BoxStream<'static, Result<ReadResp, Status>>, Status> {
    let ParsedRead { source, direction, amount, how } = ParsedRead::of(request)?;
    let store = store.clone();
    Ok(response_stream::answer(options.shutdown.clone(), move |answers| async move {
        match (amount, source) {
            (Amount::Subscription, source) => subscribe::follow(&store, source, how, &answers).await,
            (Amount::Events(count), Source::Stream { name, from }) => {
                read_stream::read(&store, &name, from, direction, count, how, &answers).await
            }
            (Amount::Events(count), Source::Virtual { stream, name, from }) => {
                read_all::read_virtual(&store, &stream, &name, from, direction, count, how, &answers).await
            }
            (Amount::Events(count), Source::All { from, wanted, .. }) => {
                read_all::read(&store, from, &wanted, direction, count, how, &answers).await
            }
        }
    }))
}

impl ParsedRead {
    pub(super) fn of(request: ReadReq) -> Result<Self, Status> {
        let options = request.options.ok_or_else(|| error_code::invalid("the options are missing"))?;
        let direction = match options.read_direction() {
            ReadDirection::Forwards => Direction::Forwards,
            ReadDirection::Backwards => Direction::Backwards,
        };
        let how = how(&options)?;
        let amount = match options.count_option {
            Some(CountOption::Count(count)) => Amount::Events(count),
            Some(CountOption::Subscription(_)) => Amount::Subscription,
            None => return Err(error_code::invalid("the read specifies neither count nor subscription")),
        };
        if amount == Amount::Subscription && direction == Direction::Backwards {
            return Err(error_code::invalid("a subscription can't run backwards"));
        }
        let source = match (options.stream_option, options.filter_option) {
            (Some(StreamOption::Stream(stream)), Some(FilterOption::NoFilter(_))) => of_stream(&stream)?,
            (Some(StreamOption::Stream(_)), Some(FilterOption::Filter(_))) => {
                return Err(error_code::invalid("only reads of $all can have a filter"));
            }
            (Some(StreamOption::All(all)), Some(FilterOption::NoFilter(_))) => {
                Source::All { from: all_from(&all)?, wanted: EventFilter::default(), checkpoint_interval: None }
            }
            (Some(StreamOption::All(all)), Some(FilterOption::Filter(filter))) => {
                let (wanted, interval) = EventFilter::of(filter)?;
                Source::All { from: all_from(&all)?, wanted, checkpoint_interval: Some(interval) }
            }
            (Some(_), None) => return Err(error_code::invalid("the read specifies neither filter nor no_filter")),
            (None, _) => return Err(error_code::invalid("the read specifies neither stream nor all")),
        };
        Ok(Self { source, direction, amount, how })
    }
}

fn how(options: &read_req::Options) -> Result<EventFormat, Status> {
    let form: &asked::UuidOption =
        options.uuid_option.as_ref().ok_or_else(|| error_code::invalid("the read does not specify a UUID format"))?;
    Ok(EventFormat {
        follow_links: options.resolve_links,
        id_form: match form.content {
            Some(uuid_option::Content::String(_)) => IdForm::Text,
            Some(uuid_option::Content::Structured(_)) | None => IdForm::Structured,
        },
        send_stream_bounds: options.control_option.as_ref().is_some_and(|control| control.compatibility >= 1),
    })
}

fn of_stream(stream: &StreamOptions) -> Result<Source, Status> {
    let name = ids::stream_name(stream.stream_identifier.as_ref())?;
    let from = match stream.revision_option {
        // Some clients send `u64::MAX` for the end.
        Some(stream_options::RevisionOption::Revision(u64::MAX) | stream_options::RevisionOption::End(_)) => {
            StreamFrom::End
        }
        Some(stream_options::RevisionOption::Revision(revision)) => StreamFrom::Version(StreamVersion(revision)),
        Some(stream_options::RevisionOption::Start(_)) => StreamFrom::Start,
        None => return Err(error_code::invalid("the read does not specify a start revision")),
    };
    Ok(match Virtual::of(&name) {
        Some(stream) => Source::Virtual { stream, name, from },
        None => Source::Stream { name, from },
    })
}

fn all_from(all: &AllOptions) -> Result<AllFrom, Status> {
    match &all.all_option {
        Some(all_options::AllOption::Position(position)) if position.commit_position == u64::MAX => Ok(AllFrom::End),
        Some(all_options::AllOption::Position(position)) => {
            Ok(commit_position::in_store(position.commit_position).map_or(AllFrom::Start, AllFrom::Position))
        }
        Some(all_options::AllOption::Start(_)) => Ok(AllFrom::Start),
        Some(all_options::AllOption::End(_)) => Ok(AllFrom::End),
        None => Err(error_code::invalid("the read does not specify a start position")),
    }
}
