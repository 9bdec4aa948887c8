//! Counts the open subscriptions of the event store's HTTP API as a metric. Each response of server-sent events holds a
//! [`Following`] for as long as it lasts.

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
