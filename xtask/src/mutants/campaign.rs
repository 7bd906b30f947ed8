//! Running a campaign: sweeps of the simulator, which gives each seed its limit of processor time.
//!
//! Seeds are run without any mutant first. That counts false alarms and coverage, and tells which
//! mutants a seed comes to: with any other it goes the same way, and need not be run.
//!
//! Invariant: the seeds of a sample count in their order, whatever order they end in, so that the
//! figures are the same with any number of jobs.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::options::{Options, Samples};
use super::record::{Clean, EARLY_SEEDS, Kill, Record};
use crate::run::{collected, limited};

/// A sweep that says nothing for so long is no result at all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4 * 3600);
/// What `timeout` exits with.
const TIMED_OUT: i32 = 124;
/// The results are saved at least every so many seeds.
const STRETCH_SEEDS: u64 = 100;
/// Seeds of each sample that are run before any mutant is given more.
const FIRST_DEPTH: u64 = 10;
/// The traces of so many seeds are kept.
const TRACES_KEPT: usize = 200;

/// A sweep to be made.
#[derive(Debug)]
pub(super) struct Stretch<'a> {
    /// Without one, what the seeds come to is told, too.
    pub(super) mutant: Option<&'a str>,
    pub(super) seeds: Vec<u64>,
    pub(super) twice: bool,
    /// No further than the first seed that fails.
    pub(super) to_failure: bool,
}

/// Makes a sweep.
pub(super) type Run<'a> = &'a dyn Fn(&Stretch<'_>) -> anyhow::Result<Swept>;

/// What came of a sweep.
#[derive(Default)]
pub(super) struct Swept {
    pub(super) outcomes: BTreeMap<u64, Outcome>,
    /// Without a mutant.
    pub(super) coverage: Coverage,
}

/// The table of coverage of a sweep.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    /// How many cells can be hit.
    cells: usize,
    /// Those that no seed hit.
    never_hit: Vec<String>,
    /// Cells that were hit although none could.
    hit_although_impossible: Vec<String>,
}

/// How one seed went.
pub(super) struct Outcome {
    cpu_s: f64,
    virtual_s: f64,
    pub(super) trace: String,
    pub(super) failure: Option<Kill>,
    reached: Vec<String>,
}

/// Goes on until every mutant has its median, and the clean seeds are run.
///
/// Breadth first: what a few seeds kill is known before any mutant is given many, so that a campaign
/// that is broken off knows most of what it will find.
pub(super) fn run(
    options: &Options,
    mutants: &[String],
    record: &mut Record,
    simulator: &Path,
) -> anyhow::Result<()> {
    let run = |stretch: &Stretch<'_>| sweep(simulator, stretch, options.jobs.get());
    for end in depths(&options.samples()) {
        let is_open = |name: &&String| !is_decided(record, name);
        let open: Vec<&String> = mutants.iter().filter(is_open).collect();
        if open.is_empty() {
            break;
        }
        while record.clean_end() < end {
            run_clean(record, end - record.clean_end(), false, &run)?;
        }
        for name in open {
            advance(record, name, end, &run)?;
            tell(record, name);
        }
    }
    while record.clean.seeds < options.clean || record.clean.twice < options.twice {
        let twice = record.clean.twice < options.twice;
        let left = match twice {
            true => options.twice - record.clean.twice,
            false => options.clean - record.clean.seeds,
        };
        run_clean(record, left, twice, &run)?;
    }
    Ok(())
}

/// The ends of the seeds that are run before more are: four times as many in each round.
fn depths(samples: &Samples) -> Vec<u64> {
    let mut depth = FIRST_DEPTH;
    let mut depths = Vec::new();
    while depth < samples.seeds {
        depths.push(samples.from + depth * samples.count);
        depth *= 4;
    }
    depths.push(samples.end());
    depths
}

/// Whether enough samples were killed for the median.
fn is_decided(record: &Record, name: &str) -> bool {
    let tried = record.mutants.get(name);
    tried.is_some_and(|tried| tried.kills.len() >= record.samples.enough())
}

/// Runs the next seeds without any mutant, `most` at most.
fn run_clean(record: &mut Record, most: u64, twice: bool, run: Run<'_>) -> anyhow::Result<()> {
    let first = record.clean_end();
    let early = EARLY_SEEDS.saturating_sub(record.clean.seeds);
    let count = match early {
        0 => STRETCH_SEEDS.min(most),
        // A stretch ends where coverage is noted.
        _ => STRETCH_SEEDS.min(most).min(early),
    };
    let stretch = Stretch {
        mutant: None,
        seeds: (first..first + count).collect(),
        twice,
        to_failure: false,
    };
    let swept = run(&stretch)?;
    let clean = &mut record.clean;
    add_coverage(clean, swept.coverage);
    clean.seeds += count;
    clean.twice += if twice { count } else { 0 };
    if clean.seeds == EARLY_SEEDS {
        clean.never_hit_early = Some(clean.never_hit.clone());
    }
    let end = record.samples.end();
    for (seed, outcome) in swept.outcomes {
        clean.cpu_s += outcome.cpu_s;
        clean.virtual_s += outcome.virtual_s;
        if clean.traces.len() < TRACES_KEPT {
            clean.traces.push(outcome.trace);
        }
        // Beyond the samples nobody asks.
        for name in outcome.reached.into_iter().filter(|_| seed < end) {
            clean.reached.entry(name).or_default().push(seed);
        }
        if let Some(Kill { oracle, .. }) = outcome.failure {
            eprintln!("FALSE ALARM: seed {seed} fails without a mutant: {oracle}");
            clean.failed.insert(seed, oracle);
        }
    }
    let (seeds, failed) = (clean.seeds, clean.failed.len());
    eprintln!("{seeds} clean seeds, {failed} false alarms");
    record.save()
}

/// Adds what a further sweep covered.
fn add_coverage(clean: &mut Clean, swept: Coverage) {
    if clean.seeds == 0 {
        clean.never_hit = swept.never_hit.into_iter().collect();
    } else {
        let missed = |cell: &String| swept.never_hit.contains(cell);
        clean.never_hit.retain(missed);
    }
    clean.cells = swept.cells;
    for cell in swept.hit_although_impossible {
        if clean.hit_although_impossible.insert(cell.clone()) {
            eprintln!(
                "WRONG REASON: {cell} was hit, and sim/src/coverage.rs says why it cannot be"
            );
        }
    }
}

/// Tries a mutant on the seeds before `end`, until the median of its samples is known.
fn advance(record: &mut Record, name: &str, end: u64, run: Run<'_>) -> anyhow::Result<()> {
    let samples = record.samples;
    loop {
        let mut tried = record.mutants.get(name).cloned().unwrap_or_default();
        tried.end = tried.end.max(samples.from);
        if tried.kills.len() >= samples.enough() || tried.end >= end {
            return Ok(());
        }
        let is_due = |seed: &u64| {
            let is_open = !tried.kills.contains_key(&samples.sample(*seed));
            is_open && record.may_show(name, *seed)
        };
        let most = usize::try_from(STRETCH_SEEDS).expect("a small number");
        let seeds: Vec<u64> = (tried.end..end).filter(is_due).take(most).collect();
        let upto = match seeds.last() {
            Some(last) if seeds.len() == most => last + 1,
            _ => end,
        };
        tried.end = upto;
        if !seeds.is_empty() {
            let stretch = Stretch {
                mutant: Some(name),
                seeds,
                twice: false,
                to_failure: true,
            };
            for (seed, outcome) in run(&stretch)?.outcomes {
                tried.runs += 1;
                tried.cpu_s += outcome.cpu_s;
                if let Some(kill) = outcome.failure {
                    tried.kills.insert(samples.sample(seed), kill);
                    // Later seeds were begun before the failure was known.
                    tried.end = seed + 1;
                    break;
                }
            }
        }
        record.mutants.insert(name.to_owned(), tried);
        record.save()?;
    }
}

fn tell(record: &Record, name: &str) {
    let Some(tried) = record.mutants.get(name) else {
        return;
    };
    let kills = tried.kills.values();
    let kills: Vec<String> = kills
        .map(|kill| format!("{} at seed {}", kill.oracle, kill.seed))
        .collect();
    eprintln!(
        "{name}: {} runs below seed {}: {}",
        tried.runs,
        tried.end,
        if kills.is_empty() {
            "survived".into()
        } else {
            kills.join(", ")
        }
    );
}

/// The seeds as the simulator takes them.
fn listed(seeds: &[u64]) -> String {
    let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
    seeds.join(",")
}

pub(super) fn sweep(simulator: &Path, stretch: &Stretch<'_>, jobs: usize) -> anyhow::Result<Swept> {
    let folder = tempfile::tempdir()?;
    let file = |name: &str| folder.path().join(name);
    let (json, coverage) = (file("results.json"), file("coverage.json"));
    let mut command = limited(ANSWER_TIMEOUT, "env");
    command.arg(simulator).args(["sweep", "--no-html"]);
    command.args(["--seeds", &listed(&stretch.seeds)]);
    command.args(["--jobs", &jobs.to_string()]).arg("--json");
    command.arg(&json);
    match stretch.mutant {
        Some(mutant) => command.args(["--mutant", mutant]),
        None => command.arg("--reached").arg("--coverage").arg(&coverage),
    };
    if stretch.twice {
        command.arg("--twice");
    }
    if stretch.to_failure {
        command.args(["--stop-after", "1"]);
    }
    let finished = collected(&mut command)?;
    if finished.status.code() == Some(TIMED_OUT) {
        bail!("{stretch:?}: no answer in {ANSWER_TIMEOUT:?}");
    }
    let read = |path: &Path| {
        std::fs::read_to_string(path)
            .with_context(|| format!("{}: {}", finished.status, finished.text))
    };
    let mut swept = Swept {
        outcomes: parse(&read(&json)?)?,
        ..Swept::default()
    };
    if stretch.mutant.is_none() {
        swept.coverage = parse_coverage(&read(&coverage)?)?;
    }
    Ok(swept)
}

/// What a sweep wrote down of its coverage.
fn parse_coverage(text: &str) -> anyhow::Result<Coverage> {
    let document: Value = serde_json::from_str(text)?;
    let hit = document["hit"]
        .as_u64()
        .context("hit: a number is expected")?;
    let names = |field: &str| {
        let names = document[field].as_array();
        let names = names.with_context(|| format!("{field}: an array is expected"))?;
        let names = names.iter().filter_map(Value::as_str);
        anyhow::Ok(names.map(str::to_owned).collect::<Vec<String>>())
    };
    let never_hit = names("never_hit")?;
    Ok(Coverage {
        cells: usize::try_from(hit)? + never_hit.len(),
        never_hit,
        hit_although_impossible: names("hit_although_impossible")?,
    })
}

/// What a sweep wrote down.
pub(super) fn parse(text: &str) -> anyhow::Result<BTreeMap<u64, Outcome>> {
    let document: Value = serde_json::from_str(text)?;
    if [json!(null), json!("interrupt")].contains(&document["ended_by"]) {
        bail!("the sweep was cut off: these are the results of some of its seeds");
    }
    let rows = document["results"].as_array();
    let rows = rows.context("results: an array is expected")?;
    let outcome = |row: &Value| {
        let seed = row["seed"].as_u64().context("seed: a number is expected")?;
        let reached = row["reached"].as_array().into_iter().flatten();
        let reached = reached.filter_map(Value::as_str).map(str::to_owned);
        let outcome = Outcome {
            cpu_s: row["cpu_s"].as_f64().unwrap_or(0.0),
            virtual_s: row["virtual_s"].as_f64().unwrap_or(0.0),
            trace: row["trace"].as_str().unwrap_or_default().to_owned(),
            failure: failure(seed, row["exit_code"].as_i64(), row["oracle"].as_str()),
            reached: reached.collect(),
        };
        Ok((seed, outcome))
    };
    rows.iter().map(outcome).collect()
}

/// What the exit code and the oracle of a run say.
fn failure(seed: u64, code: Option<i64>, oracle: Option<&str>) -> Option<Kill> {
    let kind = match (code, oracle) {
        (Some(0), _) => return None,
        (_, Some("hang")) => "hang",
        (Some(10), _) => "correctness",
        (Some(11), _) => "liveness",
        _ => "crash",
    };
    Some(Kill {
        seed,
        oracle: oracle.unwrap_or("process").to_owned(),
        kind: kind.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::super::record::Others;
    use super::*;

    fn row(seed: u64, code: i64, oracle: Option<&str>, reached: &[&str]) -> Value {
        serde_json::json!({
            "seed": seed, "exit_code": code, "oracle": oracle, "cpu_s": 2.5, "virtual_s": 30.0,
            "trace": format!("{seed:x}"), "reached": reached,
        })
    }

    /// A simulator in which every third seed comes to mutant `m`, which shows in every sixth, and seed 4
    /// fails either way.
    fn simulated(stretch: &Stretch<'_>) -> Swept {
        let rows = stretch.seeds.iter().map(|seed| {
            let fails = *seed == 4 || (stretch.mutant.is_some() && seed.is_multiple_of(6));
            let reached: &[&str] = if seed.is_multiple_of(3) { &["m"] } else { &[] };
            let oracle = fails.then_some("copies");
            row(*seed, if fails { 10 } else { 0 }, oracle, reached)
        });
        let rows: Vec<Value> = rows.collect();
        let text = serde_json::json!({"ended_by": "seeds", "results": rows}).to_string();
        let coverage = Coverage {
            cells: 3,
            never_hit: vec![format!("cell {}", stretch.seeds[0])],
            hit_although_impossible: vec!["odd".into()],
        };
        Swept {
            outcomes: parse(&text).unwrap(),
            coverage,
        }
    }

    fn record() -> (Record, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let samples = Samples {
            from: 0,
            seeds: 60,
            count: 3,
        };
        let path = folder.path().join("results.json");
        (
            Record::open(&path, "a", &samples, Others::GivenUp).unwrap(),
            folder,
        )
    }

    #[test]
    fn seeds_that_never_come_to_a_mutant_are_not_run_with_it() {
        let (mut record, _folder) = record();
        let asked = RefCell::new(Vec::new());
        let run = |stretch: &Stretch<'_>| {
            let mutant = stretch.mutant.map(str::to_owned);
            asked.borrow_mut().push((mutant, stretch.seeds.clone()));
            Ok(simulated(stretch))
        };
        run_clean(&mut record, 30, false, &run).unwrap();
        assert_eq!(record.clean.failed, BTreeMap::from([(4, "copies".into())]));
        advance(&mut record, "m", 30, &run).unwrap();
        advance(&mut record, "n", 30, &run).unwrap();
        let asked = asked.into_inner();
        assert!(
            asked
                .iter()
                .all(|(mutant, _)| mutant.as_deref() != Some("n"))
        );
        assert_eq!(asked[1].1, (0..30).step_by(3).collect::<Vec<_>>());
        // All of them belong to the first sample, of which one kill is enough to know.
        let tried = &record.mutants["m"];
        assert_eq!((tried.end, tried.kills.len()), (30, 1));
        assert_eq!(tried.kills[&0].seed, 0);
        assert_eq!(record.mutants["n"].end, 30);
    }

    #[test]
    fn a_mutant_is_given_up_once_its_median_is_known() {
        let (mut record, _folder) = record();
        let run = |stretch: &Stretch<'_>| Ok(simulated(stretch));
        record.samples.count = 5;
        run_clean(&mut record, 100, false, &run).unwrap();
        advance(&mut record, "m", 100, &run).unwrap();
        let kills: Vec<u64> = record.mutants["m"]
            .kills
            .values()
            .map(|kill| kill.seed)
            .collect();
        assert_eq!(kills, [0, 6, 12]);
        assert_eq!(record.mutants["m"].end, 13);
        assert!(is_decided(&record, "m"));
    }

    #[test]
    fn few_seeds_of_every_sample_come_before_many_of_one() {
        let samples = Samples {
            from: 7,
            seeds: 100,
            count: 5,
        };
        assert_eq!(depths(&samples), [57, 207, 507]);
    }

    #[test]
    fn cells_are_hit_once_any_seed_has_hit_them() {
        let (mut record, _folder) = record();
        let run = |stretch: &Stretch<'_>| Ok(simulated(stretch));
        run_clean(&mut record, 10, true, &run).unwrap();
        assert_eq!((record.clean.never_hit.len(), record.clean.twice), (1, 10));
        run_clean(&mut record, 10, false, &run).unwrap();
        assert_eq!((record.clean.never_hit.len(), record.clean.twice), (0, 10));
        let odd = &record.clean.hit_although_impossible;
        assert_eq!(odd.iter().collect::<Vec<_>>(), ["odd"]);
    }

    #[test]
    fn what_the_first_ten_thousand_never_hit_is_kept() {
        let (mut record, _folder) = record();
        let run = |stretch: &Stretch<'_>| Ok(simulated(stretch));
        record.clean.seeds = EARLY_SEEDS - 30;
        record.clean.never_hit = [9970, 10_000].map(|seed| format!("cell {seed}")).into();
        run_clean(&mut record, 50, false, &run).unwrap();
        assert_eq!(record.clean.seeds, EARLY_SEEDS, "a stretch ends there");
        run_clean(&mut record, 50, false, &run).unwrap();
        let early = record.clean.never_hit_early.unwrap();
        assert_eq!(early.iter().collect::<Vec<_>>(), ["cell 9970"]);
        assert!(record.clean.never_hit.is_empty());
    }

    #[test]
    fn a_table_of_coverage_names_its_odd_cells() {
        let text = r#"{"hit": 7, "never_hit": ["a / b"], "hit_although_impossible": ["c / d"]}"#;
        let coverage = parse_coverage(text).unwrap();
        assert_eq!(
            (coverage.cells, &*coverage.never_hit),
            (8, &["a / b".to_owned()][..])
        );
        assert_eq!(coverage.hit_although_impossible, ["c / d"]);
        assert!(
            parse(r#"{"ended_by": null, "results": []}"#).is_err(),
            "it was cut off"
        );
    }

    #[test]
    fn codes_tell_a_hang_from_a_crash() {
        let kind = |code, oracle| failure(1, code, oracle).unwrap().kind;
        assert_eq!(kind(Some(11), Some("hang")), "hang");
        assert_eq!(kind(Some(12), Some("process")), "crash");
        assert_eq!(kind(None, None), "crash");
    }
}
