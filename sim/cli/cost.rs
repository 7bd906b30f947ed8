//! `hedgerow-sim measure cost`: counts workloads, runs them again under callgrind, and holds them to a table.

#![expect(
    clippy::disallowed_methods,
    reason = "tables and profiles lie on the real disk, outside any world"
)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum as _, value_parser};
use hedgerow_sim::measures::Row;
use hedgerow_sim::measures::cost::{self, Instructions, SUPPORTS_CALLGRIND, Workload};
use serde_json::{Map, Value};

use crate::out::say;

/// A count may differ from the table's by this share, and by [`SLACK`] more. Seeds differ by less.
const TOLERANCE: f64 = 0.15;
const SLACK: f64 = 0.2;
/// The longest poll depends on what happens to be queued, so it differs more.
const POLL_TOLERANCE: f64 = 0.6;
/// An operation may cost so many times as much beside the larger crowd.
const GROWTH_MAX: f64 = 2.0;
const TABLE_HEAD: &str = "\
# What one operation costs three nodes (docs/cost.md). CI fails if a count differs too much from this.
# Written by `hedgerow-sim measure cost --write sim/costs.toml`.
";

/// The counts of each workload.
type Table = BTreeMap<String, BTreeMap<String, f64>>;

/// `hedgerow-sim measure cost`
#[derive(Args, Debug)]
pub(crate) struct MeasureCost {
    /// The kinds of operation [default: all]
    workloads: Vec<Workload>,
    /// Operations of each kind [default: from 32 to 4096]
    #[arg(long, value_parser = value_parser!(u32).range(1..=65_536))]
    operations: Option<u32>,
    /// The sizes of the two crowds, for the kinds from `disks` on
    #[arg(long, value_name = "FEW,MANY", value_delimiter = ',', num_args = 1, default_value = "30,300",
        value_parser = value_parser!(u32).range(1..=16_000), conflicts_with_all = ["check", "write"])]
    beside: Vec<u32>,
    /// Also count instructions, and the most in one poll. Needs valgrind on x86-64 and an optimised build, and leaves out the kinds from `disks` on
    #[arg(long)]
    instructions: bool,
    /// Keep callgrind's files below this directory, for callgrind_annotate
    #[arg(long, value_name = "DIRECTORY", requires = "instructions")]
    profile: Option<PathBuf>,
    /// Exit with 1 if a count differs too much from this table
    #[arg(long, value_name = "FILE", conflicts_with_all = ["operations", "instructions", "write"])]
    check: Option<PathBuf>,
    /// Write the counts of all kinds here, as a table for --check
    #[arg(long, value_name = "FILE", conflicts_with_all = ["workloads", "operations", "instructions"])]
    write: Option<PathBuf>,
    /// This process runs under callgrind, and dumps each of these polls by itself
    #[arg(long, hide = true, value_delimiter = ',')]
    marked: Option<Vec<u64>>,
}

fn name_of(workload: Workload) -> String {
    let value = workload.to_possible_value();
    value.expect("none is hidden").get_name().to_owned()
}

fn rounded(value: f64) -> f64 {
    let scale = if value < 100.0 { 100.0 } else { 1.0 };
    (value * scale).round() / scale
}

impl MeasureCost {
    pub(crate) fn run(&self, seed: u64, json: bool) -> ExitCode {
        match self.measure(seed, json) {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("hedgerow-sim: not measured: {error:#}");
                ExitCode::FAILURE
            }
        }
    }

    /// Returns whether the counts agree with the table, if there is one.
    fn measure(&self, seed: u64, json: bool) -> Result<bool> {
        let expected = self.check.as_deref().map(read_table).transpose()?;
        let workloads = match self.workloads.is_empty() {
            true => Workload::value_variants(),
            false => &self.workloads,
        };
        if self.instructions {
            check_valgrind()?;
        }
        if let Some(path) = &self.write {
            // Fails now rather than after minutes of counting, and keeps the present table.
            let file = std::fs::File::options()
                .append(true)
                .create(true)
                .open(path);
            file.with_context(|| path.display().to_string())?;
        }
        let (mut table, mut agrees) = (Table::new(), true);
        for workload in workloads {
            let name = name_of(*workload);
            let (row, task) = self.count(seed, *workload).with_context(|| name.clone())?;
            let row = Vec::from_iter(row.into_iter().map(|(key, value)| (key, rounded(value))));
            print(&name, &row, task, json);
            if let Some(expected) = &expected {
                for difference in differences(&row, expected.get(&name)) {
                    eprintln!("hedgerow-sim: {name}: {difference}");
                    agrees = false;
                }
            }
            let counts = row.into_iter().map(|(key, value)| (key.to_owned(), value));
            table.insert(name, counts.collect());
        }
        if !agrees {
            eprintln!("hedgerow-sim: if that is intended, run `measure cost --write FILE`");
        }
        if let Some(path) = &self.write {
            let text = format!("{TABLE_HEAD}\n{}", toml::to_string(&table)?);
            std::fs::write(path, text).with_context(|| path.display().to_string())?;
        }
        Ok(agrees)
    }

    /// With instructions, it also returns the task of the longest poll.
    fn count(&self, seed: u64, workload: Workload) -> Result<(Row, Option<String>)> {
        let operations = self.operations.unwrap_or(workload.default_operations());
        if workload.has_crowd() {
            let crowds = <[u32; 2]>::try_from(&self.beside[..]).ok();
            let crowds = crowds.filter(|[few, many]| few < many);
            let crowds = crowds.context("--beside takes two sizes, the smaller first")?;
            let row = cost::compare(seed, workload, operations, crowds);
            return Ok((row.map_err(|error| anyhow!(error))?, None));
        }
        let counted = match (&self.marked, self.instructions) {
            (Some(polls), _) => {
                cost::count_and_mark(seed, workload, operations, polls.iter().copied().collect())
            }
            (None, true) => cost::count_and_time(seed, workload, operations),
            (None, false) => cost::count(seed, workload, operations),
        };
        let cost = counted.map_err(|error| anyhow!(error))?;
        let mut row = cost.row();
        if !self.instructions {
            return Ok((row, None));
        }
        let name = name_of(workload);
        let polls = Vec::from_iter(cost.slowest_polls().iter().map(u64::to_string));
        let arguments = [
            format!("--seed={seed}"),
            format!("--operations={operations}"),
            format!("--marked={}", polls.join(",")),
        ];
        let command = ["measure", "cost", &name].map(String::from);
        let kept = self.profile.as_ref().map(|profile| profile.join(&name));
        let counted = under_callgrind(kept.as_deref(), command.into_iter().chain(arguments))?;
        row.extend(cost.instruction_row(&counted));
        Ok((row, Some(counted.longest_poll().0.to_owned())))
    }
}

pub(crate) fn check_valgrind() -> Result<()> {
    ensure!(SUPPORTS_CALLGRIND, "--instructions works only on x86-64");
    let version = Command::new("valgrind").arg("--version").output();
    version.context("--instructions needs valgrind, which could not be run")?;
    Ok(())
}

/// Runs this program with `arguments`. Callgrind's files stay in the new directory `kept`, if there is one.
pub(crate) fn under_callgrind(
    kept: Option<&Path>,
    arguments: impl Iterator<Item = String>,
) -> Result<Instructions> {
    eprintln!("hedgerow-sim: running again under callgrind, which may take minutes");
    let temporary = tempfile::tempdir()?;
    let directory = kept.unwrap_or(temporary.path());
    if kept.is_some() {
        std::fs::create_dir_all(directory.parent().unwrap_or(directory))?;
        std::fs::create_dir(directory).with_context(|| directory.display().to_string())?;
    }
    let output = Command::new("valgrind")
        .args([
            "--tool=callgrind",
            "--quiet",
            "--callgrind-out-file=callgrind.out",
        ])
        .args(["--instr-atstart=no", "--collect-atstart=no"])
        .arg(std::env::current_exe()?)
        .args(arguments)
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("valgrind ended with {}: {}", output.status, said.trim());
    }
    let mut counted = Instructions::default();
    for entry in std::fs::read_dir(directory)? {
        counted.add(&String::from_utf8_lossy(&std::fs::read(entry?.path())?));
    }
    ensure!(!counted.is_empty(), "callgrind counted no instructions");
    Ok(counted)
}

fn read_table(path: &Path) -> Result<Table> {
    let read = || parse_table(&std::fs::read_to_string(path)?);
    read().with_context(|| path.display().to_string())
}

fn parse_table(text: &str) -> Result<Table> {
    let table: Table = toml::from_str(text)?;
    for (name, counts) in &table {
        let is_known = Workload::from_str(name, false).is_ok();
        ensure!(is_known, "there is no workload {name:?}");
        for (key, count) in counts {
            let is_count = count.is_finite() && *count >= 0.0;
            ensure!(is_count, "{name}: {key:?} is {count}, which is not a count");
        }
    }
    Ok(table)
}

/// A count that has fallen differs too, or else a later rise would go unseen.
fn differences(row: &Row, expected: Option<&BTreeMap<String, f64>>) -> Vec<String> {
    let difference = |(key, value): &(&str, f64)| {
        // These rows are small differences of large counts, so they are held to a bound instead.
        if row.iter().any(|(key, _)| *key == cost::GROWTH) {
            let grows = *key == cost::GROWTH && *value > GROWTH_MAX;
            return grows.then(|| format!("the cost grows {value} times with the crowd"));
        }
        let Some(expected) = expected.and_then(|counts| counts.get(*key)) else {
            return Some(format!("the table lacks {key}"));
        };
        let share = if key.ends_with("_max") {
            POLL_TOLERANCE
        } else {
            TOLERANCE
        };
        let agrees = (value - expected).abs() <= expected * share + SLACK;
        (!agrees).then(|| format!("{key} is {value}, and the table has {expected}"))
    };
    row.iter().filter_map(difference).collect()
}

fn print(workload: &str, row: &Row, task: Option<String>, json: bool) {
    let task = task.map(|task| ("longest_poll", task));
    if json {
        let counts = row.iter().map(|(key, value)| (*key, Value::from(*value)));
        let fields = [("workload", Value::from(workload))]
            .into_iter()
            .chain(counts);
        let fields = fields.chain(task.map(|(key, task)| (key, Value::from(task))));
        let fields = fields.map(|(key, value)| (key.to_owned(), value));
        say!("{}", Value::Object(fields.collect::<Map<_, _>>()));
    } else {
        let counts = row.iter().map(|(key, value)| format!(" {key}={value}"));
        let fields = counts.chain(task.map(|(key, task)| format!(" {key}={task}")));
        say!("workload={workload}{}", fields.collect::<String>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_would_check_nothing_is_refused() {
        assert!(parse_table("[large-read]\npolls = 3.0").is_ok());
        assert!(parse_table("[large-read]\npolls = inf").is_err());
        assert!(parse_table("[large-reed]\npolls = 3.0").is_err());
    }

    #[test]
    fn noise_agrees_with_the_table_and_a_rise_or_a_fall_does_not() {
        let table = BTreeMap::from([("polls".to_owned(), 40.0), ("syncs".to_owned(), 0.0)]);
        let count = |row: Row| differences(&row, Some(&table)).len();
        assert_eq!(count(vec![("polls", 43.0), ("syncs", 0.1)]), 0);
        assert_eq!(count(vec![("polls", 50.0), ("syncs", 1.0)]), 2);
        assert_eq!(count(vec![("polls", 30.0), ("reads", 0.0)]), 2);
        assert_eq!(count(vec![("rpcs_few", 9.0), ("growth", 1.3)]), 0);
        assert_eq!(count(vec![("rpcs_few", 9.0), ("growth", 2.1)]), 1);
    }
}
