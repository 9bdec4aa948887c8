//! The page at `/`: the version, health and addresses of the node, as HTML for browsers and as text for other clients.

use std::net::SocketAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{Html, IntoResponse, Response};

const TITLE: &str = concat!("Daybook ", env!("CARGO_PKG_VERSION"));
const STYLE: &str = "\
    :root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }\
    body { max-width: 46rem; margin: 2.5rem auto; padding: 0 1rem }\
    h2 { font-size: 1.1rem; margin: 2rem 0 .5rem; border-bottom: 1px solid #8885 }\
    dl { display: grid; grid-template-columns: minmax(6rem, 1fr) 3fr; gap: .4rem 1rem; margin: 0; align-items: baseline }\
    dd, pre { margin: 0; font: .9rem/1.5 ui-monospace, monospace; white-space: pre-wrap; overflow-wrap: anywhere }\
    section { padding: .6rem 1rem; background: #8882; border-left: 4px solid }";

/// The addresses of the node's listeners.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub kafka: SocketAddr,
    pub http: SocketAddr,
    pub sql: SocketAddr,
    pub has_tls: bool,
}

/// A heading, and its labels with their values. A value that begins with `/` is a path on this port.
type Section = (&'static str, Vec<(&'static str, String)>);

/// `details` is the text of `/readyz`.
pub(crate) fn respond(addresses: &Addresses, is_ready: bool, details: &str, headers: &HeaderMap) -> Response {
    let value = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let sections = sections(addresses, value(header::HOST).parse().ok());
    let (health, color) = if is_ready { ("Ready", "#2a9d55") } else { ("Not ready", "#d33") };
    let details = details.strip_prefix("ready\n").unwrap_or(details);
    let head = [(header::CACHE_CONTROL, "no-store")];
    if !value(header::ACCEPT).contains("text/html") {
        return (head, format!("{TITLE}: {health}\n{details}{}", sections.map(text).concat())).into_response();
    }
    let page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>{TITLE}</title><style>{STYLE}</style><h1>{TITLE}</h1>\
         <p>Kafka topics, an event store and live SQL views over the same data.</p>\
         <section style='border-color: {color}'><strong>{health}</strong><pre>{}</pre></section>{}</html>\n",
        escaped(details),
        sections.map(html).concat(),
    );
    (head, Html(page)).into_response()
}

fn sections(addresses: &Addresses, requested: Option<Authority>) -> [Section; 3] {
    // A listener on all interfaces is reachable by the name that this request used.
    let reachable = |address: SocketAddr| match &requested {
        Some(requested) if address.ip().is_unspecified() => format!("{}:{}", requested.host(), address.port()),
        _ => address.to_string(),
    };
    let fixed =
        |rows: &[(&'static str, &str)]| rows.iter().map(|(label, value)| (*label, (*value).to_owned())).collect();
    let sslmode = if addresses.has_tls { "?sslmode=verify-full" } else { "" };
    let connect = vec![
        ("Kafka", format!("bootstrap.servers={}", reachable(addresses.kafka))),
        ("SQL", format!("psql postgresql://{}/daybook{sslmode}", reachable(addresses.sql))),
        ("KurrentDB", format!("kurrentdb://{}?tls={}", reachable(addresses.http), addresses.has_tls)),
        ("Events as JSON", "/streams".to_owned()),
    ];
    let documentation = [
        ("HTTP API", "/openapi.json"),
        ("Commands", "daybook --help"),
        ("Settings", "daybook config --keys"),
        ("Guides", "docs/README.md in the source repository"),
    ];
    [
        ("Connect", connect),
        ("Monitor", fixed(&[("Metrics", "/metrics"), ("Readiness", "/readyz"), ("Liveness", "/healthz")])),
        ("Documentation", fixed(&documentation)),
    ]
}

fn text((heading, rows): Section) -> String {
    let rows: Vec<_> = rows.iter().map(|(label, value)| format!("  {label:16}{value}\n")).collect();
    format!("\n{heading}\n{}", rows.concat())
}

fn html((heading, rows): Section) -> String {
    let row = |(label, value): &(&str, String)| match value.strip_prefix('/') {
        // Relative, so that the link also works below a path of a reverse proxy.
        Some(path) => format!("<dt>{label}<dd><a href='{path}'>{value}</a>"),
        None => format!("<dt>{label}<dd>{}", escaped(value)),
    };
    format!("<h2>{heading}</h2><dl>{}</dl>", rows.iter().map(row).collect::<String>())
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
