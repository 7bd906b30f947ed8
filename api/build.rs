//! Rebuilds the crate when a file is added to the embedded web UI or manual.

fn main() {
    println!("cargo::rerun-if-changed=ui");
    println!("cargo::rerun-if-changed=../docs");
}
