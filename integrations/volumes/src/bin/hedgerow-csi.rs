//! The CSI driver.

fn main() -> std::process::ExitCode {
    hedgerow_volumes::csi::main()
}
