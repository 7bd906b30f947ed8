//! Generates the gRPC servers from `proto/csi.proto`, without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto/csi.proto");
    let files = protox::compile(["csi.proto"], ["proto"])?;
    let builder = tonic_prost_build::configure().build_client(false);
    Ok(builder.btree_map(".").compile_fds(files)?)
}
