//! `cargo xtask shrinking`: how small the tapes of mutants become.
//!
//! Of each bug the first seed that shows it is looked for, its run is written down and shrunk, on one core: which edits
//! are tried, and so the table, hangs on how many run at once, and on nothing else but the budget.
//! Invariant: a seed or a shrunk tape that fails without the bug, too, shows nothing of it.
//!
//! Does not: judge the tapes. They stay in `target/shrinking`, to be read and kept as regressions.

use std::fmt;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, bail};
use serde::Deserialize;
use serde_json::Value;

use crate::run::collected;
use crate::{mutants, repository};

/// Drawn once from those that CI plants, and the same ever since: tables of several commits can be compared.
const SAMPLE: [&str; 20] = [
    "incomplete-dropped",
    "segment-freed-early",
    "newest-version-spoken",
    "floors-left-behind",
    "new-member-counts-as-whole",
    "vote-not-copied-forward",
    "opened-before-adopted",
    "applied-answered-as-void",
    "roll-back-unjudged",
    "damage-taken-for-tail",
    "copy-forward-not-awaited",
    "marks-left-behind",
    "held-before-sync",
    "log-before-sync",
    "membership-not-stored",
    "fence-may-fall",
    "unmap-without-versioned-hole",
    "catch-up-drops-an-entry",
    "abort-answered-early",
    "copy-held-before-sync",
];
/// The seed that shows a bug is looked for among so many.
const SEEDS: u64 = 1000;
/// A tape of no more faults and operations than these can be read at one go.
const FEW_FAULTS: u64 = 4;
/// See [`FEW_FAULTS`].
const FEW_OPERATIONS: u64 = 10;

/// `cargo xtask shrinking`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// These mutants [default: a fixed sample of 20]
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    #[arg(default_values = SAMPLE, hide_default_value = true)]
    mutants: Vec<String>,
    /// Processor time for each, such as 90s or 5m
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = budget)]
    budget: String,
    /// Mutants at once, each on a core of its own
    #[arg(long, value_name = "N", default_value_t = crate::cores())]
    jobs: NonZeroUsize,
    /// Write the table to this file
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Use the simulator as it was last built
    #[arg(long)]
    no_build: bool,
    /// Use this simulator, such as target/trained/hedgerow-sim
    #[arg(long, value_name = "FILE")]
    simulator: Option<PathBuf>,
}

/// Checks a budget as the simulator will, so that a mistake shows before the first seed runs.
fn budget(text: &str) -> anyhow::Result<String> {
    let number = text.strip_suffix(['s', 'm', 'h']);
    let number = number.and_then(|number| number.parse::<u32>().ok());
    number.context("write 90s, 5m or 1h")?;
    Ok(text.to_owned())
}

/// How large a tape is, as the simulator counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct Size {
    faults: u64,
    /// None if they are drawn from the seed.
    operations: Option<u64>,
    nodes: u64,
}

impl Size {
    fn is_small(&self) -> bool {
        let operations = self.operations;
        self.faults <= FEW_FAULTS && operations.is_some_and(|count| count <= FEW_OPERATIONS)
    }
}

/// What the simulator says of a tape that it shrank.
#[derive(Debug, Clone, PartialEq, Deserialize)]
struct Shrunk {
    /// The simulator's.
    commit: String,
    before: Size,
    after: Size,
    runs: u64,
    cpu_s: f64,
}

/// What came of one mutant.
struct Row {
    mutant: String,
    /// The first seed that shows it, and what its tape became; else what went wrong.
    shrunk: Result<(u64, Shrunk), String>,
}

/// `cargo xtask shrinking`.
pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    mutants::Table::read()?.check_names(&options.mutants)?;
    let simulator = mutants::simulator(options.no_build, options.simulator.as_deref())?;
    let folder = repository::target().join("shrinking");
    std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let table = Table(all(options, &simulator, &folder));
    println!("{table}");
    println!("tapes: {}", folder.display());
    if let Some(path) = &options.markdown {
        std::fs::write(path, format!("{table}\n"))
            .with_context(|| format!("{}: the table above is not written", path.display()))?;
        println!("table: {}", path.display());
    }
    Ok(())
}

/// Shrinks a tape of each mutant, several at the same time, and tells of each as it ends.
fn all(options: &Options, simulator: &Path, folder: &Path) -> Vec<Row> {
    let next = AtomicUsize::new(0);
    let rows: Mutex<Vec<(usize, Row)>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.get().min(options.mutants.len()) {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(mutant) = options.mutants.get(at) else {
                        return;
                    };
                    let shrunk = one(simulator, folder, mutant, &options.budget);
                    let row = Row {
                        mutant: mutant.clone(),
                        shrunk: shrunk.map_err(|error| format!("{error:#}")),
                    };
                    eprintln!("{row}");
                    let mut rows = rows.lock().expect("no panic under this lock");
                    rows.push((at, row));
                }
            });
        }
    });
    let mut rows = rows.into_inner().expect("the threads have ended");
    rows.sort_by_key(|(at, _)| *at);
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Finds the first seed that shows a mutant, and shrinks its tape.
fn one(
    simulator: &Path,
    folder: &Path,
    mutant: &str,
    budget: &str,
) -> anyhow::Result<(u64, Shrunk)> {
    let file = |ending: &str| folder.join(format!("{mutant}{ending}"));
    let (seed, tape) = first_failure(&|seeds, is_planted| {
        let mut sweep = Command::new(simulator);
        sweep.args(["sweep", "--no-html", "--jobs", "1", "--stop-after", "1"]);
        sweep.args(["--seeds", seeds]);
        if is_planted {
            sweep.args(["--mutant", mutant, "--tapes"]);
            sweep.arg(file(".tapes"));
        }
        answer(&mut sweep, &file(".sweep.json"))
    })?;
    // The search would go on from an older run's result.
    let out = file(".json");
    remove(&out)?;
    let mut shrink = Command::new(simulator);
    shrink.arg("shrink").arg(tape);
    shrink.args(["--jobs", "1", "--budget", budget, "--out"]);
    let shrunk = answer(shrink.arg(&out), &file(".shrink.json"))?;
    let mut replay = Command::new(simulator);
    replay.args(["replay", "--no-html", "--mutant", "none"]);
    if !collected(replay.arg(&out))?.status.success() {
        bail!("seed {seed}: the shrunk tape fails without the bug, too");
    }
    Ok((seed, serde_json::from_value(shrunk)?))
}

/// Sweeps seeds until one fails, with the bug planted or without it.
type Sweep<'a> = &'a dyn Fn(&str, bool) -> anyhow::Result<Value>;

/// The first seed that fails with the bug and passes without, and its tape.
fn first_failure(sweep: Sweep<'_>) -> anyhow::Result<(u64, String)> {
    let mut from = 0;
    while from < SEEDS {
        let swept = sweep(&format!("{from}..{SEEDS}"), true)?;
        let Some(row) = failed(&swept)? else { break };
        let seed = row["seed"].as_u64().context("seed: a number is expected")?;
        if failed(&sweep(&seed.to_string(), false)?)?.is_none() {
            let tape = row["tape"].as_str();
            let tape = tape.with_context(|| format!("seed {seed}, {}: no tape", row["oracle"]))?;
            return Ok((seed, tape.to_owned()));
        }
        from = seed + 1;
    }
    bail!("none of {SEEDS} seeds shows it")
}

/// The first seed of a sweep that failed, if any did.
fn failed(swept: &Value) -> anyhow::Result<Option<&Value>> {
    let rows = swept["results"].as_array().context("no results")?;
    Ok(rows.iter().find(|row| row["exit_code"] != 0))
}

/// Removes a file, if there is one.
fn remove(path: &Path) -> std::io::Result<()> {
    match path.exists() {
        true => std::fs::remove_file(path),
        false => Ok(()),
    }
}

/// Runs a command of the simulator, and reads the results that it writes to `json`.
fn answer(command: &mut Command, json: &Path) -> anyhow::Result<Value> {
    // Those of an older run must not be taken for this one's.
    remove(json)?;
    let finished = collected(command.arg("--json").arg(json))?;
    let Ok(text) = std::fs::read_to_string(json) else {
        let said = finished
            .text
            .lines()
            .next_back()
            .unwrap_or("it said nothing");
        bail!("{}: {said}", finished.status);
    };
    serde_json::from_str(&text).with_context(|| json.display().to_string())
}

/// The rows as a Markdown table.
struct Table(Vec<Row>);

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(
            "| mutant, seed | faults, operations, nodes | after shrinking | runs | CPU s |\n\
             | --- | --- | --- | --- | --- |\n",
        )?;
        for row in &self.0 {
            writeln!(formatter, "{row}")?;
        }
        let shrunk = self.0.iter().filter_map(|row| row.shrunk.as_ref().ok());
        let small = shrunk.clone().filter(|(_, one)| one.after.is_small());
        write!(
            formatter,
            "\n{} of {} end at {FEW_FAULTS} faults and {FEW_OPERATIONS} operations, or fewer",
            small.count(),
            self.0.len()
        )?;
        let commit = shrunk.map(|(_, one)| &one.commit).next();
        commit.map_or(Ok(()), |commit| write!(formatter, " (commit {commit})"))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mutant = &self.mutant;
        let (seed, shrunk) = match &self.shrunk {
            Ok(shrunk) => shrunk,
            Err(error) => return write!(formatter, "| `{mutant}` | {error} | | | |"),
        };
        write!(
            formatter,
            "| `{mutant}`, {seed} | {} | {} | {} | {:.0} |",
            sizes(&shrunk.before, u64::MAX, u64::MAX),
            sizes(&shrunk.after, FEW_FAULTS, FEW_OPERATIONS),
            grouped(shrunk.runs),
            shrunk.cpu_s
        )
    }
}

/// Faults, operations and nodes; what is more than wanted stands out.
fn sizes(size: &Size, faults: u64, operations: u64) -> String {
    let marked = |count: u64, most: u64| match count > most {
        true => format!("**{}**", grouped(count)),
        false => grouped(count),
    };
    let operations = size.operations.map(|count| marked(count, operations));
    let operations = operations.unwrap_or_else(|| "drawn".to_owned());
    format!(
        "{}, {operations}, {}",
        marked(size.faults, faults),
        size.nodes
    )
}

/// A number with a comma before each three digits.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_of_bugs_that_can_be_planted() {
        let options = crate::parse::<Options>(&[]).unwrap();
        let table = mutants::Table::read().unwrap();
        table.check_names(&options.mutants).unwrap();
        let chosen =
            crate::parse::<Options>(&["--mutants", "a,b", "--budget", "90s", "--jobs", "3"]);
        let chosen = chosen.unwrap();
        assert_eq!((chosen.mutants.len(), chosen.jobs.get()), (2, 3));
        for wrong in [&["--budget", "5"][..], &["--jobs", "0"], &["--seed", "1"]] {
            let error = crate::parse::<Options>(wrong).unwrap_err().to_string();
            assert!(error.contains(wrong[0]), "{error}");
        }
    }

    #[test]
    fn a_seed_that_fails_either_way_shows_nothing() {
        // Seed 5 always fails, the others from `first` on with the bug; only even ones have tapes.
        let search = |first: u64| {
            first_failure(&|seeds, is_planted| {
                let from: u64 = seeds.split("..").next().unwrap().parse()?;
                let fails = |seed: &u64| *seed == 5 || (is_planted && *seed >= first);
                let seeds = if is_planted {
                    from..SEEDS
                } else {
                    from..from + 1
                };
                let rows = seeds.filter(fails).take(1).map(|seed| {
                    let tape = seed.is_multiple_of(2).then_some("a.json");
                    serde_json::json!({"seed": seed, "exit_code": 10, "oracle": "x", "tape": tape})
                });
                Ok(serde_json::json!({ "results": rows.collect::<Vec<_>>() }))
            })
        };
        assert_eq!(search(2).unwrap(), (2, "a.json".to_owned()));
        assert_eq!(search(5).unwrap(), (6, "a.json".to_owned()));
        assert!(search(7).unwrap_err().to_string().contains("seed 7"));
        assert!(search(SEEDS).unwrap_err().to_string().contains("none of"));
    }

    #[test]
    fn the_table_marks_tapes_that_stay_large() {
        let size = |faults, operations, nodes| Size {
            faults,
            operations,
            nodes,
        };
        let row = |mutant: &str, after| Row {
            mutant: mutant.to_owned(),
            shrunk: Ok((
                3,
                Shrunk {
                    commit: "33c9".into(),
                    before: size(23, Some(1_371), 5),
                    after,
                    runs: 2_812,
                    cpu_s: 299.6,
                },
            )),
        };
        let lost = Row {
            mutant: "c".into(),
            shrunk: Err("no seed fails".into()),
        };
        let rows = vec![
            row("a", size(4, Some(10), 2)),
            row("b", size(5, Some(25), 4)),
            lost,
        ];
        let text = Table(rows).to_string();
        let lines: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(
            lines,
            [
                "| `a`, 3 | 23, 1,371, 5 | 4, 10, 2 | 2,812 | 300 |",
                "| `b`, 3 | 23, 1,371, 5 | **5**, **25**, 4 | 2,812 | 300 |",
                "| `c` | no seed fails | | | |",
                "",
                "1 of 3 end at 4 faults and 10 operations, or fewer (commit 33c9)",
            ]
        );
    }
}
