//! Generates the gRPC client for KurrentDB, from the same Protobuf files as Daybook's own server for that protocol.

const ROOT: &str = "../../protocol/event_api/proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={ROOT}");
    let descriptors = protox::compile(["kurrent/streams.proto", "kurrent/persistent.proto"], [ROOT])?;
    tonic_prost_build::configure()
        .build_server(false)
        .build_transport(false)
        .bytes(".")
        .include_file("protocols.rs")
        .compile_fds(descriptors)?;
    Ok(())
}
