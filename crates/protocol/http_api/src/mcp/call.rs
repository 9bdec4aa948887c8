//! Runs one call of a tool by an AI agent (MCP).
//!
//! A tool is a list of requests to the node's own HTTP routes. They are sent here, inside the process and with the
//! identity of the agent's user, so a tool has no rights of its own. Their time and the size of the result are limited.
//! An error is a text for the model to read: a sentence or a problem document.
//!
//! `Agent` (`mcp.rs`) answers one message. It has the signed-in `client`, and the `endpoint` with the options, the
//! node's router and the table of its routes. A tool's `plan` converts its arguments into the requests. A route's
//! `action` names it in the audit topic, and `needs_leader` makes a follower forward it. The listener does both, and is
//! bypassed here, so a tool must not use such a route.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header;
use daybook_auth::Resource;
use daybook_listen::route::{JSON, Permission};
use daybook_listen::run_sized;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::Agent;
use super::shorten::shorten;
use super::tools::{DeclaredTool, RouteCall};

/// Routes end a page well below this size, unless a single row or record is very large.
const RESPONSE_BYTES_MAX: usize = 32 * 1024 * 1024;
const JSON_LINES: &str = "application/x-ndjson";

impl Agent {
    pub(super) fn is_enabled(&self, tool: &DeclaredTool) -> bool {
        !tool.writes || self.endpoint.options.allows_writes
    }

    /// Returns the result of the tool as JSON.
    pub(super) async fn call(&self, tool: &DeclaredTool, arguments: Value) -> Result<String, String> {
        let options = self.endpoint.options;
        if !self.is_enabled(tool) {
            return Err("the tools that write are turned off; an operator can set mcp.allow_writes = true".to_owned());
        }
        let calls = (tool.plan)(arguments, options.rows_max).map_err(|error| format!("invalid arguments: {error}"))?;

        tokio::time::timeout(options.timeout, self.send_all(&calls)).await.unwrap_or_else(|_| {
            let advice = match tool.writes {
                true => "the change may have been made, so check that before you repeat it",
                false => "ask for less data",
            };
            Err(format!("the call was cancelled after mcp.timeout_ms = {}; {advice}", options.timeout.as_millis()))
        })
    }

    /// Several responses become the fields of one object. Only the first must succeed, because the user may lack the
    /// rights for the others.
    async fn send_all(&self, calls: &[(&str, RouteCall)]) -> Result<String, String> {
        let mut bytes_left = self.endpoint.options.result_bytes_max;
        if let [(_, only)] = calls {
            return self.send(only, bytes_left).await;
        }

        let mut fields = Vec::new();
        for (name, call) in calls {
            let document = match self.send(call, bytes_left).await {
                Ok(document) => document,
                Err(reason) if fields.is_empty() => return Err(reason),
                Err(reason) => json!({ "error": reason }).to_string(),
            };
            bytes_left = bytes_left.saturating_sub(document.len());
            fields.push(format!("\"{name}\":{document}"));
        }
        Ok(format!("{{{}}}", fields.join(",")))
    }

    /// Sends one request through the router, and returns its response as JSON that is shortened to `bytes_max`.
    async fn send(&self, call: &RouteCall, bytes_max: usize) -> Result<String, String> {
        let request = Request::builder()
            .method(call.method.clone())
            .uri(call.uri.as_str())
            .header(header::CONTENT_TYPE, JSON)
            .extension(self.client.clone())
            .body(Body::from(call.body.clone()))
            .map_err(|error| format!("invalid arguments: {error}"))?;
        self.authorize(&request)?;

        let Ok(response) = self.endpoint.router.clone().oneshot(request).await;
        let (head, body) = response.into_parts();
        let body = to_bytes(body, RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| format!("the request has run, but its result cannot be read: {error}"))?;

        run_sized(body.len(), || {
            let mut text = String::from_utf8_lossy(&body).into_owned();
            if !head.status.is_success() {
                // A message can quote a value of any size.
                text.truncate(text.floor_char_boundary(self.endpoint.options.result_bytes_max));
                return Err(text);
            }
            if head.headers.get(header::CONTENT_TYPE).is_some_and(|media| media == JSON_LINES) {
                let lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty()));
                text = format!("{{\"items\":[{}]}}", lines.join(","));
            }
            shorten(text, bytes_max).map_err(|error| format!("{} returned invalid JSON: {error}", call.uri))
        })
    }

    /// Checks the permission that the listener would check for a request from outside.
    fn authorize(&self, request: &Request) -> Result<(), String> {
        let route = self.endpoint.routes.find(request.method(), request.uri().path());
        let route = route.ok_or("invalid arguments: a name must not be empty")?;
        assert!(route.action.is_none() && !route.needs_leader, "tools neither audit nor forward {}", route.path);
        route.check_parameters(request.uri()).map_err(|problem| problem.body())?;

        let allowed = match route.permission {
            Permission::Public | Permission::OwnSecret(_) | Permission::SignedIn | Permission::ByHandler(_) => Ok(()),
            Permission::Cluster(operation) => self.client.authorize(operation, Resource::CLUSTER),
            Permission::Administrator => self.client.authorize_administrator(&route.path),
        };
        allowed.map_err(|denied| denied.to_string())
    }
}
