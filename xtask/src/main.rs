//! `cargo xtask`: the tools of this repository. What runs in CI is `cargo xtask ci`.
//!
//! Plain programs around cargo and the machine's commands: nothing here is part of the product, and
//! nothing here decides what is correct; it runs those who do and reports what they said.

mod bench;
mod changes;
mod charts;
mod ci;
mod cluster;
mod conformance;
mod coverage;
mod dist;
mod e2e;
mod index_scale;
mod jepsen;
mod kubernetes;
mod mutants;
mod namespace;
mod nfs;
mod parallel;
mod process_tree;
mod release;
mod repository;
mod run;
mod seaweedfs;
mod shrinking;
mod tidy;
mod trained;
mod upgrade;
mod usage;

use std::num::NonZeroUsize;
use std::process::ExitCode;

use clap::Parser;

/// The tools of this repository.
#[derive(Debug, Parser)]
#[command(name = "xtask", bin_name = "cargo xtask", args_override_self = true)]
enum Task {
    /// Run everything that has to pass before a change lands
    Ci(ci::Options),
    /// Check the project's rules that no compiler checks
    Tidy,
    /// Run end-to-end tests with real processes
    E2e(e2e::Options),
    /// Test with the Linux kernel's clients, in an emulated guest
    Conformance(conformance::Options),
    /// Make the tarball and the Debian package
    Dist(dist::Options),
    /// Check the version and the changelog, and build the packages, charts and checksums
    Release(release::Options),
    /// Write signed checksums and a signed apt index for a folder of packages
    AptRepository(release::apt::Options),
    /// Install the last commit with `cargo install --git`, and try the programs
    GitInstall(e2e::install::GitOptions),
    /// Check the Helm charts with helm lint and a real kube-apiserver, and run the cluster's pods
    Charts(charts::Options),
    /// Roll a loaded three-node cluster from the last release to this build
    Upgrade(upgrade::Options),
    /// Test real processes under faults, for about 15 minutes
    Jepsen(jepsen::Options),
    /// Measure speed through NBD, iSCSI and S3, beside the raw device, Ceph or other builds
    Bench(Box<bench::Options>),
    /// Measure one store's memory and time to open, with 0.3 and 3 million blobs
    Index(index_scale::Options),
    /// Measure how many seeds the simulator needs to kill each mutant
    Mutants(mutants::Options),
    /// List the lines of the simulated crates that 200 seeds never run
    Coverage(coverage::Options),
    /// Measure how small the tapes of mutants shrink
    Shrinking(shrinking::Options),
    /// Build target/trained/hedgerow-sim with profile-guided optimisation, for long sweeps
    Trained,
}

fn main() -> ExitCode {
    let task = match Task::try_parse() {
        Ok(task) => task,
        Err(error) => {
            // Nothing more can be reported if the terminal is gone.
            drop(error.print());
            let command = std::env::args_os().nth(1).unwrap_or_default();
            return ExitCode::from(usage_exit_code(&error, &command.to_string_lossy()));
        }
    };
    let result = match task {
        Task::Ci(options) => ci::command(&options),
        Task::Tidy => tidy::command(),
        Task::E2e(options) => e2e::command(&options),
        Task::Conformance(options) => conformance::command(&options),
        Task::Dist(options) => dist::command(&options),
        Task::Release(options) => release::command(&options),
        Task::AptRepository(options) => release::apt::command(&options),
        Task::GitInstall(options) => e2e::install::from_git(&options),
        Task::Charts(options) => charts::command(&options),
        Task::Upgrade(options) => upgrade::command(&options),
        Task::Jepsen(options) => jepsen::command(&options),
        Task::Bench(options) => bench::command(&options),
        Task::Index(options) => index_scale::command(&options),
        Task::Mutants(options) => mutants::command(&options),
        Task::Coverage(options) => coverage::command(&options),
        Task::Shrinking(options) => shrinking::command(&options),
        Task::Trained => trained::command(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// 0 for help, 1 for a bad option of a command, 2 for an unknown command or any argument of `tidy`.
fn usage_exit_code(error: &clap::Error, command: &str) -> u8 {
    let is_known = <Task as clap::Subcommand>::has_subcommand(command);
    match error.use_stderr() {
        false => 0,
        true if is_known && command != "tidy" => 1,
        true => 2,
    }
}

/// The default of every `--jobs`.
fn cores() -> NonZeroUsize {
    std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

/// Parses the options of one command.
#[cfg(test)]
fn parse<T: clap::Args>(arguments: &[&str]) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("test").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(arguments)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// None if the line is accepted.
    fn exit_code(line: &str) -> Option<u8> {
        let words = || line.split_whitespace();
        let error = Task::try_parse_from(["xtask"].into_iter().chain(words())).err()?;
        Some(usage_exit_code(&error, words().next().unwrap_or_default()))
    }

    #[test]
    fn documented_command_lines_are_accepted() {
        for line in [
            "ci --skip e2e --skip jepsen --quick",
            "ci --quick --since HEAD~2",
            "e2e dev --repeat 5 --keep-going",
            "tidy",
            "e2e dev --no-build nodes",
            "conformance --no-build nfs3-tree nfs4-loss",
            "conformance --script suite",
            "jepsen --quick --quick --no-build",
            "jepsen --mutants",
            "jepsen --mutants=a,b",
            "bench --quick --json out.json --profile ci --no-build",
            "bench --peers --binary a --baseline b --without io_uring --without direct_io",
            "bench --scenario restart --protocols nbd,s3 --workloads write_4k --profile a.data",
            "mutants --anew --carry --mutant a --mutant b --jobs 1 --jobs 2 --resume a.json",
            "mutants --clean 9 --twice 1 --median-of 3 --report --markdown a --simulator b",
            "shrinking --mutants a,b --budget 90s --no-build --markdown a --simulator b",
            "dist --programs target/ci --out a",
            "release --tag v1.0.0 --key a --programs target/ci --out b",
            "release --check",
            "apt-repository a --key b",
            "git-install --profile ci --target-dir target",
            "trained",
            "upgrade --old a --no-build --write-fixture",
            "upgrade --write-fixture --variant 99a7f394-full",
        ] {
            assert_eq!(exit_code(line), None, "{line}");
        }
    }

    #[test]
    fn usage_errors_keep_their_exit_codes() {
        for (code, lines) in [
            (0, &["help", "--help", "-h"][..]),
            (
                1,
                &["ci --skip all", "e2e none", "bench --json", "trained x"],
            ),
            (2, &["", "nothing", "--quick", "tidy x"]),
        ] {
            for line in lines {
                assert_eq!(exit_code(line), Some(code), "{line}");
            }
        }
    }
}
