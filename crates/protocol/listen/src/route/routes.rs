//! Collects HTTP routes together with their handlers.
//!
//! Each API builds a [`Routes`], and the node merges them for its port. The result is both the router that calls the
//! handlers, and a [`RouteTable`], in which the listener finds the permission of a request before it lets the router
//! see it. A path without a declaration is normally open only to administrators.
//!
//! A `Route` is such a *declaration*: the method, the path and the permission, with a description for the OpenAPI
//! document. The *registry* is the schema registry, whose routes follow Confluent's API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::handler::Handler;
use axum::http::{Method, header};
use axum::routing::{MethodFilter, get, on};
use bytes::Bytes;
use serde_json::Value;

use crate::route::signature::Signature;
use crate::route::{JSON, Permission, Route, blocking, openapi};

#[derive(Clone, Default)]
pub struct Routes {
    router: Router,
    declared: Vec<Arc<Route>>,
    is_incomplete: bool,
}

/// Routes that share a state, and a heading in the OpenAPI document.
pub struct RouteGroup<S> {
    tag: &'static str,
    state: S,
    routes: Routes,
}

/// Finds the declared route of a request. Matches paths with the same library as the router, so both select the same
/// route.
pub struct RouteTable {
    by_path: matchit::Router<Vec<Arc<Route>>>,
    /// The first segments of the schema registry's paths.
    registry: BTreeSet<String>,
    is_incomplete: bool,
}

impl Routes {
    pub fn group<S>(tag: &'static str, state: S) -> RouteGroup<S> {
        RouteGroup { tag, state, routes: Self::default() }
    }

    /// Creates the routes of gRPC services. Only administrators can call those methods of the services that are not in
    /// `methods`.
    pub fn grpc(services: Router, methods: Vec<Route>) -> Self {
        Self {
            router: services.reset_fallback(),
            declared: methods.into_iter().map(Arc::new).collect(),
            is_incomplete: false,
        }
    }

    pub fn merge(mut self, other: Self) -> Self {
        self.declared.extend(other.declared);
        Self { router: self.router.merge(other.router), ..self }
    }

    /// Sets [`Route::is_for_operators`] for the routes so far, so that they are served even when a member without a
    /// leader refuses other requests. Call it before they are cloned.
    pub fn for_operators(mut self) -> Self {
        for route in &mut self.declared {
            Arc::get_mut(route).expect("the routes are not shared yet").is_for_operators = true;
        }
        self
    }

    /// Answers the requests for unknown paths.
    pub fn fallback<T: 'static>(self, handler: impl Handler<T, ()>) -> Self {
        Self { router: self.router.fallback(handler), ..self }
    }

    /// Like [`Self::fallback`], for a node that does not have all its routes yet. Every client that is signed in reaches
    /// `handler`, because a denial would end its retries. Do not combine it with [`Self::grpc`].
    pub fn while_starting<T: 'static>(self, handler: impl Handler<T, ()>) -> Self {
        Self { is_incomplete: true, ..self.fallback(handler) }
    }

    /// Answers the requests with another method for the paths so far, unless they already have such a handler.
    pub fn method_fallback<T: 'static>(self, handler: impl Handler<T, ()>) -> Self {
        Self { router: self.router.method_not_allowed_fallback(handler), ..self }
    }

    /// Keeps the declarations and replaces each handler, for routes that another process serves.
    pub fn served_by<T: 'static, H: Handler<T, ()>>(self, handler: impl Fn(&Route) -> H) -> Self {
        let add =
            |router: Router, route: &Arc<Route>| router.route(&route.path, on(method_filter(route), handler(route)));
        Self { router: self.declared.iter().fold(Router::new(), add), ..self }
    }

    /// Adds `/openapi.json`, which describes the routes so far.
    pub fn with_openapi(mut self) -> Self {
        const PATH: &str = "/openapi.json";
        let mut route = Route::get(PATH, "Get this document", Permission::SignedIn).returns::<Value>(200, JSON);
        route.description.tag = "Node";
        self.declared.push(Arc::new(route));

        let shared = Arc::new((self.declared.clone(), OnceLock::new()));
        let respond = move || {
            let text = shared.1.get_or_init(|| Bytes::from(openapi::document(&shared.0).to_string()));
            ([(header::CONTENT_TYPE, JSON)], text.clone())
        };
        Self { router: self.router.route(PATH, get(move || blocking(respond))), ..self }
    }

    pub fn table(&self) -> RouteTable {
        let mut by_path = BTreeMap::<&str, Vec<_>>::new();
        for route in &self.declared {
            by_path.entry(&route.path).or_default().push(Arc::clone(route));
        }

        let mut table = matchit::Router::new();
        for (path, routes) in by_path {
            table.insert(path, routes).expect("the router has accepted these paths");
        }

        let registry = self.declared.iter().filter(|route| route.is_registry);
        RouteTable {
            by_path: table,
            registry: registry.map(|route| first_segment(&route.path).to_owned()).collect(),
            is_incomplete: self.is_incomplete,
        }
    }

    /// The handlers without the listener's checks. Requests must have an `Identity` as an extension.
    pub fn into_router(self) -> Router {
        self.router
    }
}

impl<S: Clone + Send + Sync + 'static> RouteGroup<S> {
    pub fn add<T: 'static, Arguments, H: Handler<T, S> + Signature<Arguments>>(
        mut self,
        route: Route,
        handler: H,
    ) -> Self {
        let mut route = H::describe(route);
        route.description.tag = self.tag;

        let method = on(method_filter(&route), handler).with_state(self.state.clone());
        self.routes.router = self.routes.router.route(&route.path, method);
        self.routes.declared.push(Arc::new(route));
        self
    }

    pub fn finish(self) -> Routes {
        self.routes
    }
}

impl RouteTable {
    pub fn find(&self, method: &Method, path: &str) -> Option<&Route> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.by_path.at(path).ok()?.value.iter().find(|route| route.method == method).map(Arc::as_ref)
    }

    /// See [`Routes::while_starting`].
    pub fn is_starting(&self) -> bool {
        self.is_incomplete
    }

    /// Who may request a path that has no declared route: normally only administrators. For the registry's paths, a
    /// sign-in is enough, because its clients try optional paths and expect the status 404.
    pub fn permission_of_undeclared(&self, path: &str) -> Permission {
        if self.is_incomplete || self.registry.contains(first_segment(path)) {
            Permission::SignedIn
        } else {
            Permission::Administrator
        }
    }
}

fn first_segment(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

fn method_filter(route: &Route) -> MethodFilter {
    route.method.clone().try_into().expect("the constructors of a route use standard methods")
}
