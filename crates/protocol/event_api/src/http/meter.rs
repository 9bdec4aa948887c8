//! Metrics of this API.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::Route;
use futures::future::BoxFuture;
use metrics::{Counter, Histogram};
use parking_lot::RwLock;
use tower::{Layer, Service};

/// Counts requests under their path template, so that stream names do not become metric labels.
#[derive(Clone)]
pub struct PathMeter {
    path: &'static str,
    /// The handles of the series used so far. Finding one by its labels would allocate for each request.
    series: Arc<RwLock<Vec<Series>>>,
}

struct Series {
    labels: (Method, StatusCode),
    requests: Counter,
    /// For an event stream, this is the time until it starts.
    seconds: Histogram,
}

#[derive(Clone)]
pub struct Metered {
    meter: PathMeter,
    route: Route,
}

impl PathMeter {
    pub fn new(path: &'static str) -> Self {
        Self { path, series: Arc::default() }
    }

    fn count(&self, labels: (Method, StatusCode), started: Instant) {
        let record = |series: &Series| {
            series.requests.increment(1);
            series.seconds.record(started.elapsed().as_secs_f64());
        };
        if let Some(series) = self.series.read().iter().find(|series| series.labels == labels) {
            return record(series);
        }
        let (method, path, status) = (labels.0.to_string(), self.path, labels.1.as_u16().to_string());
        let requests =
            metrics::counter!("daybook_http_requests_total", "method" => method, "path" => path, "status" => status);
        let series =
            Series { labels, requests, seconds: metrics::histogram!("daybook_http_request_seconds", "path" => path) };
        record(&series);
        self.series.write().push(series);
    }
}

impl Layer<Route> for PathMeter {
    type Service = Metered;

    fn layer(&self, route: Route) -> Metered {
        Metered { meter: self.clone(), route }
    }
}

impl Service<Request> for Metered {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    /// A route is always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let (meter, method, started) = (self.meter.clone(), request.method().clone(), Instant::now());
        let response = self.route.call(request);
        Box::pin(async move { response.await.inspect(|response| meter.count((method, response.status()), started)) })
    }
}

/// An event stream that is open.
#[derive(Debug)]
pub struct Following(());

impl Following {
    pub fn begin() -> Self {
        metrics::gauge!("daybook_http_followers").increment(1.0);
        Self(())
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        metrics::gauge!("daybook_http_followers").decrement(1.0);
    }
}
