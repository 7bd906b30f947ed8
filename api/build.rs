//! Rebuilds the crate when a file is added to the embedded web UI.

fn main() {
    println!("cargo::rerun-if-changed=ui");
}
