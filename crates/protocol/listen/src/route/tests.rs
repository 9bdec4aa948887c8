//! Tests what is derived from the declaration of an HTTP route: the OpenAPI document, paging, the lookup of its
//! permission, and the accepted parameters.

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tower::ServiceExt;
use utoipa::ToSchema;

use crate::route::{Json, Page, Paging, Permission, Route, Routes};

#[derive(Deserialize, Serialize, ToSchema)]
struct Item {
    name: String,
}

async fn list(paging: Paging) -> Json<Page<Item>> {
    let names = ["Ab", "b", "c", "B"].into_iter().filter(|name| paging.matches(name));
    Json(paging.page(names, |name| Item { name: name.to_owned() }))
}

fn routes() -> Routes {
    Routes::group("Items", ())
        .add(Route::get("/items/{kind}", "List", Permission::SignedIn), list)
        .add(Route::post("/items/new", "Create", Permission::Administrator), async |item: Json<Item>| item)
        .finish()
        .with_openapi()
}

async fn get(path: &str) -> Value {
    let response = routes().into_router().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap()
}

#[tokio::test]
async fn the_document_has_the_types_of_the_handler() {
    let document = get("/openapi.json").await;
    let schema = |message: &Value| message["content"]["application/json"]["schema"]["$ref"].clone();

    let list = &document["paths"]["/items/{kind}"]["get"];
    let parameters: Vec<_> = list["parameters"].as_array().unwrap().iter().map(|each| &each["name"]).collect();
    assert_eq!(parameters, ["kind", "search", "offset", "limit"]);
    assert_eq!(schema(&list["responses"]["200"]), "#/components/schemas/PageOfItem");

    let create = &document["paths"]["/items/new"]["post"];
    assert_eq!(create["description"], "Needs an administrator.");
    assert_eq!(schema(&create["requestBody"]), "#/components/schemas/Item");
    assert_eq!(document["components"]["schemas"]["Item"]["required"], json!(["name"]));
}

#[tokio::test]
async fn a_page_counts_all_matching_items() {
    assert_eq!(get("/items/a?search=B&offset=1&limit=1").await, json!({ "items": [{ "name": "b" }], "total": 3 }));
    assert_eq!(get("/items/a?offset=18446744073709551615").await, json!({ "items": [], "total": 4 }));
    assert_eq!(get("/items/a?limit=1001").await["status"], 400);
}

#[test]
fn the_table_selects_the_same_route_as_the_router() {
    let table = routes().table();
    let permission = |method, path| table.find(&method, path).map(|route| route.permission);

    assert_eq!(permission(Method::HEAD, "/items/a%2Fb"), Some(Permission::SignedIn));
    assert_eq!(permission(Method::POST, "/items/new"), Some(Permission::Administrator));
    assert_eq!(permission(Method::GET, "/items/new"), None);
}

#[test]
fn only_declared_parameters_are_accepted() {
    let table = routes().table();
    let check = |uri: &str| table.find(&Method::GET, "/items/a").unwrap().check_parameters(&uri.parse().unwrap());

    check("/items/a?limit=3").unwrap();
    let refused = check("/items/a?limits=3").unwrap_err();
    assert_eq!(refused.detail(), "unknown parameter limits; this path accepts search, offset, limit");
}
