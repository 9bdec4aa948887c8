//! Records the status and the duration of HTTP requests as metrics.
//!
//! The label is the template of the route, such as `/topics/{topic}`. With the real path, every name that a client
//! sends would create a new series.

use std::time::Instant;

use axum::http::StatusCode;
use metrics::{Counter, Histogram};
use parking_lot::RwLock;

use crate::route::Route;

/// The series used so far. Finding one by its labels would allocate for each request.
#[derive(Default)]
pub(crate) struct RouteMeter(RwLock<Vec<Series>>);

struct Series {
    status: StatusCode,
    requests: Counter,
    /// For a stream, this is the time until it starts.
    seconds: Histogram,
}

impl Route {
    /// Records the status and the duration of a request in the metrics. Does nothing for routes that are not in the
    /// OpenAPI document. Those include gRPC, whose result is not in the status.
    pub fn count(&self, status: StatusCode, started: Instant) {
        if self.description.summary.is_none() {
            return;
        }

        let record = |series: &Series| {
            series.requests.increment(1);
            series.seconds.record(started.elapsed().as_secs_f64());
        };
        if let Some(series) = self.meter.0.read().iter().find(|series| series.status == status) {
            return record(series);
        }

        let method = self.method.to_string();
        let path = self.path.clone();
        let code = status.as_u16().to_string();
        let seconds = metrics::histogram!("daybook_http_request_seconds", "path" => path.clone());
        let requests =
            metrics::counter!("daybook_http_requests_total", "method" => method, "path" => path, "status" => code);
        let series = Series { status, requests, seconds };
        record(&series);
        self.meter.0.write().push(series);
    }
}
