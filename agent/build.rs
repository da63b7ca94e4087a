//! Compiles the interface of a Kubernetes KMS plugin with protox, so that no protoc binary is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    tonic_prost_build::configure().build_client(false).compile_fds(protox::compile(["kms.proto"], ["proto"])?)?;
    Ok(())
}
