//! Compiles the .proto files with protox, so that no protoc binary is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["symbolon/v1/client.proto", "symbolon/v1/peer.proto"], ["proto"])?;
    tonic_prost_build::configure().bytes(".").codec_path("crate::codec::Counting").compile_fds(files)?;
    Ok(())
}
