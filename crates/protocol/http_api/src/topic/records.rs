//! Declares the HTTP routes of `/topics/{topic}/records`, with which the console and scripts read, search, follow and
//! write records without a Kafka client. The handlers are in `records/browse.rs` and `records/produce.rs`.

mod browse;
mod merge;
mod produce;
mod record_json;
mod schemas;

use daybook_listen::route::Permission::ByHandler;
use daybook_listen::route::{JSON, Route, Routes};

use crate::topic::TopicApi;

pub fn routes(api: TopicApi) -> Routes {
    const PATH: &str = "/topics/{topic}/records";
    let reads = ByHandler("READ on the topic");
    let lines = Route::get(PATH, "Read, search or follow committed records", reads);
    let one = Route::get("/topics/{topic}/records/{partition}/{offset}", "Get one whole record", reads);
    let write = Route::post(PATH, "Write records", ByHandler("WRITE on the topic"));

    Routes::group("Records", api)
        .add(lines.returns::<browse::RecordLine>(200, browse::MEDIA_TYPE), browse::stream)
        .add(one.returns::<record_json::ShownRecord>(200, JSON), browse::one)
        .add(write.accepts::<produce::NewRecords>(JSON).on_leader(), produce::produce)
        .finish()
}
