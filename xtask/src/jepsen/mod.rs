//! `cargo xtask jepsen`: the standard suite of tests on real processes, of bounded length.
//!
//! Each test is one `hedgerow jepsen run`; together they ask for every nemesis. The verdict must be
//! *valid*: a test that says nothing fails the suite as one that finds something does.

mod campaign;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, anyhow, bail};

use crate::ci::{self, PROFILE, Tally, packages};
use crate::run::{Finished, collected, set_up, shown};
use crate::{cluster, repository};

/// Exit codes of `hedgerow jepsen run`.
const EXIT_NOT_RUN: i32 = 2;
const EXIT_UNKNOWN: i32 = 3;
/// The one reason for the verdict *unknown* that is the product's fault.
const NOT_RECOVERED: &str = "the cluster did not recover";

pub(crate) struct Test {
    name: &'static str,
    /// Seconds of faults under load; starting, healing and judging come on top.
    seconds: u32,
    nodes: u32,
    arguments: &'static [&'static str],
    /// Whether it belongs to the part that runs in CI.
    quick: bool,
}

const fn test(
    name: &'static str,
    (seconds, nodes): (u32, u32),
    arguments: &'static [&'static str],
) -> Test {
    Test {
        name,
        seconds,
        nodes,
        arguments,
        quick: false,
    }
}

const fn quick(name: &'static str, size: (u32, u32), arguments: &'static [&'static str]) -> Test {
    Test {
        quick: true,
        ..test(name, size, arguments)
    }
}

// The quick tests, which are also scenarios of `cargo xtask e2e`.
pub(crate) const KILLS: Test = quick(
    "processes die, stop and lose each other",
    (70, 3),
    &["--nemesis", "kill,pause,isolate", "--seed", "101"],
);
pub(crate) const LIES: Test = quick(
    "clocks and disks lie",
    (60, 3),
    &["--nemesis", "clock,strobe,unsynced", "--seed", "102"],
);
pub(crate) const SNAPSHOTS: Test = quick(
    "snapshots of a disk in use",
    (12, 3),
    &[
        "--workload",
        "snapshot",
        "--nemesis",
        "restart",
        "--seed",
        "109",
    ],
);
pub(crate) const CLONES: Test = quick(
    "clones and reverts of disks with random policies",
    (20, 3),
    &[
        "--workload=clones",
        "--services=encryption,client-cache",
        "--rate=400",
        "--concurrency=24",
        "--nemesis=restart",
        "--seed=115",
    ],
);
pub(crate) const OBJECTS: Test = quick(
    "objects over S3",
    (12, 3),
    &["--workload", "s3", "--nemesis", "restart", "--seed", "110"],
);

/// About 19 minutes in all, about 4 of them quick. Seeds are fixed, so that the same faults strike
/// at the same times every night; what the processes make of it differs.
const TESTS: &[Test] = &[
    KILLS,
    LIES,
    test(
        "etcd, which somebody else wrote",
        (50, 3),
        &[
            "--target",
            "etcd",
            "--workload",
            "cas-register",
            "--nemesis",
            "kill,halves",
            "--seed",
            "103",
        ],
    ),
    SNAPSHOTS,
    CLONES,
    OBJECTS,
    test(
        "objects while nodes die and lose each other",
        (30, 3),
        &[
            "--workload",
            "s3",
            "--nemesis",
            "kill,pause,isolate",
            "--seed",
            "111",
        ],
    ),
    test(
        "COMPARE AND WRITE through every proxy",
        (30, 3),
        &[
            "--workload",
            "cas-register",
            "--nemesis",
            "kill,pause,isolate",
            "--seed",
            "112",
        ],
    ),
    test(
        "every way of stopping",
        (105, 5),
        &[
            "--nemesis",
            "kill,restart,rolling,pause,strand",
            "--seed",
            "104",
        ],
    ),
    test(
        "every partition",
        (100, 5),
        &["--nemesis", "partition", "--seed", "105"],
    ),
    test(
        "every bad link",
        (60, 5),
        &["--nemesis", "links", "--seed", "106"],
    ),
    test(
        "full, damaged and lost disks",
        (70, 5),
        &["--nemesis", "full,damage,wipe", "--seed", "107"],
    ),
    test(
        "a node is emptied, another joins",
        (50, 4),
        &["--nemesis", "join,drain", "--seed", "5"],
    ),
    test(
        "no power anywhere",
        (40, 3),
        // First most nodes are without power, then all. Disks that take 60 ms to sync bear some 55
        // operations a second, and each loss costs 11 s: power is away for 2 to 4, nodes start, and
        // the last holder's lease has to end.
        &[
            "--nemesis",
            "power",
            "--rate",
            "60",
            "--concurrency",
            "20",
            "--seed",
            "114",
        ],
    ),
    test(
        "disks come and go",
        (40, 3),
        &[
            "--workload",
            "disk-lifecycle",
            "--nemesis",
            "kill,halves",
            "--rate",
            "20",
            "--seed",
            "108",
        ],
    ),
];

/// `cargo xtask jepsen`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Only the tests that CI runs: about 5 minutes
    #[arg(long)]
    quick: bool,
    /// Instead, count how many of 20 mutants (or of those named) show in ten minutes each
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    #[arg(num_args = 0..=1, require_equals = true)]
    mutants: Option<Vec<String>>,
    /// Use the binary as it was last built
    #[arg(long)]
    no_build: bool,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    if !options.no_build {
        ci::build()?;
    }
    keep_program()?;
    if let Some(only) = &options.mutants {
        let only: Vec<&str> = only.iter().map(String::as_str).collect();
        return campaign::run(&program(), &only);
    }
    let tally = run(|test| test.quick || !options.quick)?;
    println!("{} passed, {} failed", tally.passed, tally.failed);
    if tally.failed > 0 {
        bail!("jepsen: {} tests failed", tally.failed);
    }
    Ok(())
}

impl Test {
    /// Runs it as a scenario. Without a verdict it says nothing about the product, and so may be
    /// repeated like a failed set-up.
    pub(crate) fn tell(&self, folder: &Path) -> anyhow::Result<String> {
        let Finished { status, text } =
            collected(&mut hedgerow(&cluster::program(), self, folder))?;
        let failure = |verdict| Err(anyhow!("{verdict}: {status}\n{}", text.trim_end()));
        match status.code() {
            Some(0) => {
                let verdict = text.lines().find(|line| line.contains("valid: "));
                Ok(verdict.context(text.clone())?.trim().to_owned())
            }
            Some(EXIT_UNKNOWN) if text.contains(NOT_RECOVERED) => failure(NOT_RECOVERED),
            Some(EXIT_NOT_RUN | EXIT_UNKNOWN) => set_up("the fault test", || failure("no verdict")),
            _ => failure("invalid"),
        }
    }
}

/// Where the program under test is kept, so that a build meanwhile does not change it.
fn program() -> PathBuf {
    repository::target().join("jepsen").join("hedgerow")
}

fn keep_program() -> anyhow::Result<()> {
    let built = repository::target().join(PROFILE).join("hedgerow");
    let kept = program();
    std::fs::create_dir_all(kept.parent().context("a file has a folder")?)?;
    std::fs::copy(&built, &kept).with_context(|| built.display().to_string())?;
    Ok(())
}

fn run(wanted: impl Fn(&Test) -> bool) -> anyhow::Result<Tally> {
    let store = repository::target().join("jepsen").join("store");
    let mut tally = Tally::default();
    for test in TESTS.iter().filter(|test| wanted(test)) {
        eprintln!("\n-- {}", test.name);
        let (began, mut command) = (Instant::now(), hedgerow(&program(), test, &store));
        if test.arguments.contains(&"etcd") {
            command.env("PATH", packages::path_with(&packages::etcd()?)?);
        }
        let verdict = shown(&mut command);
        let seconds = began.elapsed().as_secs();
        match &verdict {
            Ok(()) => eprintln!("-- {}: valid after {seconds} s", test.name),
            Err(error) => eprintln!("-- {}: FAIL after {seconds} s: {error:#}", test.name),
        }
        tally.count(verdict.is_ok());
    }
    Ok(tally)
}

fn hedgerow(program: &Path, test: &Test, store: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .args(["jepsen", "run", "--store"])
        .arg(store)
        .args(["--time", &test.seconds.to_string()])
        .args(["--nodes", &test.nodes.to_string()])
        .args(test.quick.then_some("--scan=1"))
        .args(test.arguments);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What every test costs beside its own time.
    const OVERHEAD_SECONDS: u32 = 25;

    #[test]
    fn the_suite_is_of_bounded_length() {
        let length = |wanted: &dyn Fn(&Test) -> bool| -> u32 {
            let tests = TESTS.iter().filter(|test| wanted(test));
            tests.map(|test| test.seconds + OVERHEAD_SECONDS).sum()
        };
        assert!(length(&|_| true) <= 19 * 60);
        assert!(length(&|test| test.quick) <= 5 * 60);
    }
}
