//! Paging for the HTTP routes that return a list, such as that of topics.
//!
//! [`Paging`] reads the parameters `search`, `offset` and `limit`, and selects the requested items. The response also
//! has the total, so that a client can show the number of pages.

use std::borrow::Cow;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::openapi::{ArrayBuilder, ObjectBuilder, Ref, RefOr, Schema};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use crate::route::{Json, Problem, Query};

const ITEMS_DEFAULT: usize = 100;
const ITEMS_MAX: usize = 1000;

#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
pub struct Paging {
    /// Only items whose name contains this text. Case is ignored.
    search: Option<String>,
    /// The number of items to skip.
    offset: Option<usize>,
    /// The maximum number of items.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The number of items on all pages.
    pub total: usize,
}

/// A JSON array, with the total in the header `daybook-total`.
pub struct PageAsArray<T>(Page<T>);

impl Paging {
    pub fn matches(&self, name: &str) -> bool {
        self.search.as_ref().is_none_or(|search| name.to_lowercase().contains(search))
    }

    /// Selects the requested page of `all`, and counts the total. Calls `describe` only for the items of the page.
    pub fn page<I, T>(&self, all: impl IntoIterator<Item = I>, describe: impl FnMut(I) -> T) -> Page<T> {
        let mut all = all.into_iter().fuse();
        let skipped = all.by_ref().take(self.offset.unwrap_or(0)).count();
        let items: Vec<_> = all.by_ref().take(self.limit.unwrap_or(ITEMS_DEFAULT)).map(describe).collect();
        Page { total: skipped + items.len() + all.count(), items }
    }

    /// Like [`Self::page`], but returns all items if the request has no `limit`. Use it only for lists whose length is
    /// bounded.
    pub fn array<I, T>(&self, all: impl IntoIterator<Item = I>, describe: impl FnMut(I) -> T) -> PageAsArray<T> {
        PageAsArray(Self { limit: self.limit.or(Some(usize::MAX)), ..self.clone() }.page(all, describe))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Paging {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Query(paging) = Query::<Self>::from_request_parts(parts, state).await?;
        if let Some(limit) = paging.limit.filter(|limit| !(1..=ITEMS_MAX).contains(limit)) {
            return Err(Problem::malformed(format!("limit={limit}: a number from 1 to {ITEMS_MAX} is expected")));
        }
        Ok(Self { search: paging.search.map(|text| text.to_lowercase()), ..paging })
    }
}

impl<T: Serialize> IntoResponse for PageAsArray<T> {
    fn into_response(self) -> Response {
        ([("daybook-total", self.0.total)], Json(self.0.items)).into_response()
    }
}

// Not derived, because all pages would then have the same name.
impl<T: ToSchema> ToSchema for Page<T> {
    fn name() -> Cow<'static, str> {
        format!("PageOf{}", T::name()).into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(schemas);
    }
}

impl<T: ToSchema> PartialSchema for Page<T> {
    fn schema() -> RefOr<Schema> {
        let items = ArrayBuilder::new().items(Ref::from_schema_name(T::name()));
        ObjectBuilder::new()
            .property("items", items)
            .required("items")
            .property("total", usize::schema())
            .required("total")
            .into()
    }
}
