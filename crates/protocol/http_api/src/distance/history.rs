//! The HTTP route from which the console draws its plots. It returns the recent rates and lags of this member, of one
//! topic or of one reader (such as a consumer group), as one list of values for each line of the plot.
//!
//! A *reader* is anything that processes records and can fall behind. The `Sampler` takes and keeps the measurements of
//! this *member*, which is one node of the cluster. A *sample* is one such measurement.

use std::borrow::Cow;
use std::collections::BTreeMap;

use daybook_auth::{Operation, Resource};
use daybook_distance::{ReaderKind, Subject};
use daybook_listen::route::{Client, Json, Problem, Query, State, blocking};
use daybook_sampler::{HistoryOf, Sampler};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::distance::{readers, topics};

const SECONDS_DEFAULT: u32 = 600;

#[derive(Deserialize, IntoParams)]
pub(crate) struct HistoryRequest {
    /// How far to look back. The default is 600.
    seconds: Option<u32>,
    /// Return the measurements of this topic.
    topic: Option<String>,
    /// The kind of a reader.
    #[param(inline)]
    kind: Option<ReaderKind>,
    /// The name of that reader.
    name: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct HistoryPlot {
    time_ms: Vec<i64>,
    /// One value for each time.
    series: BTreeMap<String, Vec<Option<f32>>>,
}

pub(crate) async fn show(
    State(sampler): State<Sampler>,
    Client(user): Client,
    Query(request): Query<HistoryRequest>,
) -> Result<Json<HistoryPlot>, Problem> {
    blocking(move || {
        let sample = sampler.current();
        let of = match (request.topic, request.kind, request.name) {
            (None, None, None) => user.authorize(Operation::Describe, Resource::CLUSTER).map(|()| HistoryOf::Node)?,
            (Some(topic), None, None) => {
                HistoryOf::Topic(topics::find(&sampler, &sample, &user, Operation::Describe, &topic)?.name)
            }
            (None, Some(kind), Some(name)) => {
                // `find` returns an owned copy if it has removed topics that the user may not describe. The history of
                // a group still includes those topics, so it then needs the right to describe the cluster.
                if let Cow::Owned(reduced) = readers::find(&sample, &user, kind, &name)?
                    && matches!(reduced.subject, Subject::Group(_))
                {
                    user.authorize(Operation::Describe, Resource::CLUSTER)?;
                }
                HistoryOf::Reader(kind, name)
            }
            _ => return Err(Problem::malformed("give either topic, or kind and name, or none of them")),
        };

        let plot = sampler.history(of, sample.time_ms - 1000 * i64::from(request.seconds.unwrap_or(SECONDS_DEFAULT)));
        let series = plot.columns.into_iter().map(|(name, values)| (name.to_owned(), values)).collect();
        Ok(Json(HistoryPlot { time_ms: plot.time_ms, series }))
    })
    .await?
}
