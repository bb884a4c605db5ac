//! Compiles the messages of the device protocol, without its gRPC service.

use std::{env, path::PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let protos = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("..");
    let device = protos.join("rollcall/device/v1/device.proto");
    println!("cargo:rerun-if-changed={}", device.display());
    prost_build::Config::new()
        // Box the large variants, because thousands of calls and results are moved through queues.
        .boxed(".rollcall.device.v1.AttachResponse.frame.call")
        .boxed(".rollcall.device.v1.AttachRequest.frame.result")
        .bytes(["."])
        .compile_fds(protox::compile([device], [protos])?)?;
    Ok(())
}
