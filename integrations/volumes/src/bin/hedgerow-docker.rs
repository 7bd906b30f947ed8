//! The Docker volume plugin.

fn main() -> std::process::ExitCode {
    hedgerow_volumes::docker::main()
}
