//! Generates the messages and services of every `.proto` file below `proto/`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = "proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}");
    let mut files = Vec::new();
    collect(Path::new(ROOT), &mut files)?;
    // Sort, so that the generated code does not depend on the file system's directory order.
    files.sort();
    let descriptors = protox::compile(files, [ROOT])?;
    tonic_prost_build::configure()
        // Only tests and benchmarks use the clients, and they provide their own transport.
        .build_transport(false)
        .bytes(".")
        .codec_path("crate::grpc_codec::BoundedCodec")
        .include_file("protocols.rs")
        .compile_fds(descriptors)?;
    Ok(())
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
