//! Derives the OpenAPI description of a route from the signature of its handler.
//!
//! Each type that a handler can take or return says what it adds: a `Query<T>` adds parameters, and a `Json<T>` adds a
//! body or a response. So the document cannot differ from the code, and a route need not repeat its types.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri};
use axum::response::Response;
use utoipa::{IntoParams, ToSchema};

use crate::route::{Client, JSON, Json, PageAsArray, Paging, Path, Query, Route};

const BINARY: &str = "application/octet-stream";

/// An argument of a handler.
pub trait Input {
    fn describe(route: Route) -> Route {
        route
    }
}

/// The result of a handler.
pub trait Output {
    fn describe(route: Route) -> Route {
        route
    }
}

pub trait Signature<Arguments> {
    fn describe(route: Route) -> Route;
}

macro_rules! signatures {
    ($(($($argument:ident),*))*) => {$(
        impl<H, R, $($argument: Input),*> Signature<($($argument,)*)> for H
        where
            H: FnOnce($($argument),*) -> R,
            R: Future<Output: Output>,
        {
            fn describe(route: Route) -> Route {
                $(let route = $argument::describe(route);)*
                R::Output::describe(route)
            }
        }
    )*};
}

signatures!(()(A)(A, B)(A, B, C)(A, B, C, D)(A, B, C, D, E)(A, B, C, D, E, F));

impl Input for Body {}
impl Input for Client {}
impl Input for HeaderMap {}
impl Input for Request {}
impl Input for Uri {}
impl<T> Input for Extension<T> {}
impl<T> Input for Path<T> {}
impl<T> Input for State<T> {}

impl Input for Bytes {
    fn describe(route: Route) -> Route {
        route.accepts::<String>(BINARY)
    }
}

impl Input for Paging {
    fn describe(route: Route) -> Route {
        route.query::<Self>()
    }
}

impl<T: IntoParams> Input for Query<T> {
    fn describe(route: Route) -> Route {
        route.query::<T>()
    }
}

impl<T: ToSchema> Input for Json<T> {
    fn describe(route: Route) -> Route {
        route.accepts::<T>(JSON)
    }
}

impl Output for Response {}

impl Output for Bytes {
    fn describe(route: Route) -> Route {
        route.returns::<String>(200, BINARY)
    }
}

impl Output for (StatusCode, String) {
    fn describe(route: Route) -> Route {
        route.returns::<String>(200, "text/plain")
    }
}

impl<T: ToSchema> Output for Json<T> {
    fn describe(route: Route) -> Route {
        route.returns::<T>(200, JSON)
    }
}

impl<T> Output for PageAsArray<T>
where
    Vec<T>: ToSchema,
{
    fn describe(route: Route) -> Route {
        route.returns::<Vec<T>>(200, JSON)
    }
}

impl<T: Output, V, const N: usize> Output for ([(HeaderName, V); N], T) {
    fn describe(route: Route) -> Route {
        T::describe(route)
    }
}

impl<T: Output, E> Output for Result<T, E> {
    fn describe(route: Route) -> Route {
        T::describe(route)
    }
}
