//! `cargo xtask jepsen`: the standard suite of tests on real processes, of bounded length.
//!
//! Each test is one `hedgerow jepsen run`; together they ask for every nemesis. The verdict must be
//! *valid*: a test that says nothing fails the suite as one that finds something does.

mod campaign;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, bail};

use crate::ci::{self, PROFILE, Tally};
use crate::run::{expected, shown};
use crate::{namespace, parallel, repository};

struct Test {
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

/// About 19 minutes in all, about 4 of them quick. Seeds are fixed, so that the same faults strike
/// at the same times every night; what the processes make of it differs.
const TESTS: &[Test] = &[
    quick(
        "processes die, stop and lose each other",
        (70, 3),
        &["--nemesis", "kill,pause,isolate", "--seed", "101"],
    ),
    quick(
        "clocks and disks lie",
        (60, 3),
        &["--nemesis", "clock,strobe,unsynced", "--seed", "102"],
    ),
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
    quick(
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
    ),
    quick(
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
    ),
    quick(
        "objects over S3",
        (12, 3),
        &["--workload", "s3", "--nemesis", "restart", "--seed", "110"],
    ),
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
    let tally = run(|test| test.quick || !options.quick, 1);
    println!("{} passed, {} failed", tally.passed, tally.failed);
    if tally.failed > 0 {
        bail!("jepsen: {} tests failed", tally.failed);
    }
    Ok(())
}

/// The part of CI. Its tests are small and paced, so two fit on two cores.
pub(crate) fn quick_part() -> anyhow::Result<Tally> {
    keep_program()?;
    let may_isolate = namespace::isolated(|| Ok(())).is_ok();
    Ok(run(|test| test.quick, if may_isolate { 2 } else { 1 }))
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

/// With several `jobs`, each test has a network namespace, and its output is shown when it ends.
fn run(wanted: impl Fn(&Test) -> bool + Sync, jobs: usize) -> Tally {
    let store = repository::target().join("jepsen").join("store");
    let passes = |test: &Test| {
        eprintln!("\n-- {}", test.name);
        let (began, mut command) = (Instant::now(), hedgerow(test, &store));
        let verdict = match jobs {
            1 => shown(&mut command),
            _ => namespace::isolated(|| expected(&mut command)).map(|text| eprint!("{text}")),
        };
        let seconds = began.elapsed().as_secs();
        match &verdict {
            Ok(()) => eprintln!("-- {}: valid after {seconds} s", test.name),
            Err(error) => eprintln!("-- {}: FAIL after {seconds} s: {error:#}", test.name),
        }
        verdict.is_ok()
    };
    let mut tally = Tally::default();
    for has_passed in parallel::map(TESTS.iter().filter(|test| wanted(test)), jobs, passes) {
        tally.count(has_passed);
    }
    tally
}

fn hedgerow(test: &Test, store: &Path) -> Command {
    let mut command = Command::new(program());
    command
        .args(["jepsen", "run", "--store"])
        .arg(store)
        .args(["--time", &test.seconds.to_string()])
        .args(["--nodes", &test.nodes.to_string()])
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
