//! Carrying results over to other sources: a faster simulator, a moved file, a bug mended.
//!
//! What a seed comes to is a function of what happens in it, and that is its trace. Where the first clean
//! seeds repeat the traces that the record keeps, but for one in a hundred, the results of the clean seeds
//! stand; otherwise they are begun anew. Every kill that counts is run again, and a mutant stands only if each
//! shows it by the same oracle. The seeds below a kill are not run again: a figure that was carried over may be
//! too high, and never too low.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};

use super::campaign::{Run, Stretch};
use super::record::{Kill, Record};

/// Of so many seeds one may come to what was mended, and go another way since.
const SEEDS_TO_A_CHANGE: usize = 100;

/// What is otherwise with these sources.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Changes {
    /// Clean seeds that failed and pass now.
    pub(super) mended: BTreeSet<u64>,
    /// The traces of the first clean seeds, as they are now; none when too many of them are others.
    pub(super) traces: Option<Vec<String>>,
    /// Mutants that are to be tried anew.
    pub(super) anew: BTreeSet<String>,
}

/// Compares these sources with those of the record.
pub(super) fn check(record: &Record, run: Run<'_>) -> anyhow::Result<Changes> {
    let traces = traces(record, run)?;
    let failed = record.clean.failed.keys().copied().collect();
    let fail = failures(None, failed, run)?;
    let mut mended = BTreeSet::new();
    for (seed, oracle) in &record.clean.failed {
        match &fail[seed] {
            None => {
                mended.insert(*seed);
            }
            Some(kill) if kill.oracle == *oracle => {}
            Some(kill) => bail!(
                "mutants: --carry: clean seed {seed} failed with {oracle} and fails with {} now",
                kill.oracle
            ),
        }
    }
    let mut anew = BTreeSet::new();
    for (name, tried) in &record.mutants {
        let kills: Vec<&Kill> = tried.kills.values().collect();
        let seeds = kills.iter().map(|kill| kill.seed).collect();
        let fail = failures(Some(name), seeds, run)?;
        let stands = |kill: &&Kill| fail[&kill.seed].as_ref() == Some(*kill);
        if kills.iter().all(stands) {
            eprintln!("{name}: {} kills stand", kills.len());
        } else {
            eprintln!("{name}: {kills:?} are {fail:?}: it is tried anew");
            anew.insert(name.clone());
        }
    }
    Ok(Changes {
        mended,
        traces,
        anew,
    })
}

fn traces(record: &Record, run: Run<'_>) -> anyhow::Result<Option<Vec<String>>> {
    let known = &record.clean.traces;
    if known.is_empty() {
        bail!("mutants: --carry: the results hold no traces to compare: begin --anew");
    }
    eprintln!("comparing the traces of {} clean seeds", known.len());
    let seeds: Vec<u64> = (record.samples.from..).take(known.len()).collect();
    let mut swept = run(&Stretch {
        mutant: None,
        seeds: seeds.clone(),
        twice: false,
        to_failure: false,
    })?;
    let (mut traces, mut changed) = (Vec::new(), Vec::new());
    for (seed, known) in seeds.iter().zip(known) {
        let outcome = swept.outcomes.remove(seed);
        let trace = outcome
            .with_context(|| format!("seed {seed}: no result"))?
            .trace;
        if trace != *known {
            changed.push(*seed);
        }
        traces.push(trace);
    }
    eprintln!("other traces: seeds {changed:?}");
    if changed.len() * SEEDS_TO_A_CHANGE > known.len() {
        eprintln!("these sources behave differently: the clean seeds are begun anew");
        return Ok(None);
    }
    Ok(Some(traces))
}

/// How the seeds fail now, if they do.
fn failures(
    mutant: Option<&str>,
    mut seeds: Vec<u64>,
    run: Run<'_>,
) -> anyhow::Result<BTreeMap<u64, Option<Kill>>> {
    if seeds.is_empty() {
        return Ok(BTreeMap::new());
    }
    // The simulator takes them in rising order only; kills are by sample.
    seeds.sort_unstable();
    let mut swept = run(&Stretch {
        mutant,
        seeds: seeds.clone(),
        twice: false,
        to_failure: false,
    })?;
    let found = |seed: u64| {
        let outcome = swept.outcomes.remove(&seed);
        let outcome = outcome.with_context(|| format!("seed {seed}: no result"))?;
        Ok((seed, outcome.failure))
    };
    seeds.into_iter().map(found).collect()
}

#[cfg(test)]
mod tests {
    use super::super::campaign::{Swept, parse};
    use super::super::options::Samples;
    use super::super::record::{Others, Tried};
    use super::*;

    /// Every seed fails with a mutant, seed 3 without one, too; each has its number for a trace, and of seed 9
    /// nothing is heard.
    fn simulated(stretch: &Stretch<'_>) -> anyhow::Result<Swept> {
        assert!(stretch.seeds.is_sorted(), "the simulator refuses this");
        let heard = stretch.seeds.iter().filter(|seed| **seed != 9);
        let rows = heard.map(|seed| {
            let fails = stretch.mutant.is_some() || *seed == 3;
            let code = if fails { 10 } else { 0 };
            serde_json::json!({
                "seed": seed, "exit_code": code, "oracle": "copies", "trace": seed.to_string(),
            })
        });
        let rows: Vec<serde_json::Value> = rows.collect();
        let text = serde_json::json!({"ended_by": "seeds", "results": rows}).to_string();
        Ok(Swept {
            outcomes: parse(&text)?,
            ..Swept::default()
        })
    }

    fn record(seeds: u64) -> Record {
        let samples = Samples {
            from: 5,
            seeds,
            count: 1,
        };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("results.json");
        Record::open(&path, "a", &samples, Others::GivenUp).unwrap()
    }

    fn tried(oracle: &str) -> Tried {
        let kill = |seed| Kill {
            seed,
            oracle: oracle.into(),
            kind: "correctness".into(),
        };
        Tried {
            kills: BTreeMap::from([(0, kill(8)), (1, kill(7))]),
            ..Tried::default()
        }
    }

    #[test]
    fn a_mutant_whose_kills_do_not_repeat_is_tried_anew() {
        let mut record = record(10);
        record.clean.traces = vec!["5".into(), "6".into()];
        record.mutants.insert("m".into(), tried("copies"));
        record.mutants.insert("n".into(), tried("losses"));
        record.mutants.insert("o".into(), Tried::default());
        let changes = check(&record, &simulated).unwrap();
        assert_eq!(changes.anew, BTreeSet::from(["n".to_owned()]));
        assert_eq!(changes.traces, Some(record.clean.traces));
    }

    #[test]
    fn clean_seeds_that_failed_are_mended_or_fail_alike() {
        let mut record = record(10);
        let refused = |record: &Record| check(record, &simulated).unwrap_err().to_string();
        assert!(refused(&record).contains("no traces"));
        record.clean.traces = (5..10).map(|seed| seed.to_string()).collect();
        assert!(refused(&record).contains("seed 9: no result"));
        record.clean.traces.pop();
        record.clean.failed = BTreeMap::from([(3, "copies".into()), (8, "blobs".into())]);
        let changes = check(&record, &simulated).unwrap();
        assert_eq!(changes.mended, BTreeSet::from([8]), "3 fails as it did");
        record.clean.failed.insert(3, "blobs".into());
        assert!(refused(&record).contains("clean seed 3"));
    }

    #[test]
    fn one_trace_in_a_hundred_may_come_to_a_change() {
        let mut record = record(100);
        record.samples.from = 10;
        let now: Vec<String> = (10..110).map(|seed: u64| seed.to_string()).collect();
        record.clean.traces.clone_from(&now);
        record.clean.traces[50] = "x".into();
        assert_eq!(check(&record, &simulated).unwrap().traces, Some(now));
        record.clean.traces[51] = "x".into();
        assert_eq!(check(&record, &simulated).unwrap().traces, None);
    }
}
