//! Generates the messages and the client from the same .proto file that the server uses.

use std::error::Error;

const FOLDER: &str = "../../crates/protocol/event_api/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={FOLDER}/umadb");
    let descriptors = protox::compile(["umadb/umadb.proto"], [FOLDER])?;
    tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(descriptors)?;
    Ok(())
}
