//! Compiles the gRPC interfaces with protox, so that no protoc binary is needed.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rustc-env=OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    tonic_prost_build::configure().build_client(false).compile_fds(protox::compile(["kms.proto"], ["proto"])?)?;
    // Google's messages are transcoded to JSON, which takes only their descriptors.
    let mut compiler = protox::Compiler::new(["proto"])?;
    let descriptors = compiler.include_imports(true).open_file("cloud_kms.proto")?.encode_file_descriptor_set();
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("cloud_kms.bin"), descriptors)?;
    Ok(())
}
