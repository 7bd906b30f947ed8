//! `sim/mutants.toml`: what is known of each mutant, and the step of CI that goes by it.
//!
//! Invariants: every mutant of the catalogue has a row, and no other; the seeds of every row have to pass
//! without it ([`seeds_beyond`]), so that what fails is the mutant and nothing else.
//! Does not: search for seeds (the campaign does).

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail};
use toml::Table;

use crate::ci::{self, Tally, seeds};
use crate::repository;
use crate::run::expected;

const TABLE: &str = "sim/mutants.toml";
/// An oracle that needs more seeds than this to find a known bug is too weak to count.
const SEEDS_MAX: u64 = 50;
/// No row's seeds go beyond this one: whoever looks for seeds starts with the first.
const LAST_SEED: u64 = 999;

/// What is known of one mutant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) name: String,
    /// The seeds of CI that find it; none for those that the campaign alone finds.
    seeds: Range<u64>,
    /// The oracle that has to find it; None for any.
    oracle: Option<String>,
    /// Why no seed can find it: the campaign passes it over.
    pub(super) explained: Option<String>,
    /// The unit test that has to fail with it, where no seed does.
    pub(super) test: Option<String>,
    /// What seeds lack to find it: CI passes it over, the campaign does not.
    pub(super) needs: Option<String>,
}

impl Row {
    /// Why no seed finds it, and which test does.
    pub(super) fn explanation(&self) -> Option<String> {
        let why = self.explained.as_ref()?;
        Some(match &self.test {
            Some(test) => format!("{why}. Killed by `{test}`"),
            None => why.clone(),
        })
    }
}

/// The names of the catalogue that a simulator was built with, in its order.
pub(super) fn catalogue(simulator: &Path) -> anyhow::Result<Vec<String>> {
    let listed = expected(Command::new(simulator).arg("mutants"))?;
    // What the bug does stands behind its name.
    let names = listed
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    Ok(names.map(str::to_owned).collect())
}

/// The rows of the table.
pub(super) fn read() -> anyhow::Result<Vec<Row>> {
    let path = repository::root().join(TABLE);
    let text = std::fs::read_to_string(path).context(TABLE)?;
    parse(&text).context(TABLE)
}

/// The seeds that have to find a mutant and are not in `known`, ascending, none of them twice.
pub(crate) fn seeds_beyond(known: &Range<u64>) -> anyhow::Result<Vec<Range<u64>>> {
    Ok(beyond(&read()?, known))
}

fn beyond(rows: &[Row], known: &Range<u64>) -> Vec<Range<u64>> {
    let seeds = rows.iter().flat_map(|row| row.seeds.clone());
    let seeds: BTreeSet<u64> = seeds.filter(|seed| !known.contains(seed)).collect();
    seeds.into_iter().map(|seed| seed..seed + 1).collect()
}

/// Plants each bug that has seeds or a test here, and runs these until one fails.
pub(crate) fn kill() -> anyhow::Result<Tally> {
    let rows = read()?;
    let names = catalogue(&seeds::simulator())?;
    let catalogue: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut tally = Tally::default();
    for complaint in complaints(&rows, &catalogue) {
        eprintln!("{TABLE}: {complaint}");
        tally.failed += 1;
    }
    for row in rows
        .iter()
        .filter(|row| catalogue.contains(row.name.as_str()))
    {
        let verdict = if let Some(test) = &row.test {
            test_verdict(test, ci::test_with_mutant(test, &row.name)?)
        } else if row.seeds.is_empty() {
            let reason = row.explained.as_ref().or(row.needs.as_ref());
            let reason = reason.map_or("found by `cargo xtask mutants`", String::as_str);
            eprintln!("{}: no seeds of CI: {reason}", row.name);
            continue;
        } else {
            let options = ["--no-html", "--mutant", &row.name, "--stop-after", "1"];
            let sweep = seeds::run("ci-mutant", std::slice::from_ref(&row.seeds), &options)?;
            verdict(row, &sweep.failures)
        };
        match verdict {
            Ok(text) => {
                eprintln!("{}: {text}", row.name);
                tally.passed += 1;
            }
            Err(text) => {
                eprintln!("{}: {text}", row.name);
                tally.failed += 1;
            }
        }
    }
    Ok(tally)
}

fn verdict(row: &Row, failures: &[(u64, String)]) -> Result<String, String> {
    let wanted = |oracle: &str| row.oracle.as_deref().is_none_or(|wanted| wanted == oracle);
    match (
        failures.iter().find(|(_, oracle)| wanted(oracle)),
        failures.first(),
    ) {
        (Some((seed, oracle)), _) => Ok(format!("killed by {oracle} at seed {seed}")),
        (None, Some((seed, oracle))) => Err(format!(
            "found by {oracle} at seed {seed}, not by the oracle meant for it"
        )),
        (None, None) => Err(format!("survived the seeds {:?}", row.seeds)),
    }
}

/// The step `tests` has seen the test pass without the bug.
fn test_verdict(test: &str, tally: Tally) -> Result<String, String> {
    match tally {
        Tally { failed: 1.., .. } => Ok(format!("killed by the test {test}")),
        Tally { passed: 0, .. } => Err(format!("no unit test {test} ran")),
        _ => Err(format!("survived the test {test}")),
    }
}

fn complaints(rows: &[Row], catalogue: &BTreeSet<&str>) -> Vec<String> {
    let listed: BTreeSet<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    let absent = catalogue
        .difference(&listed)
        .map(|name| format!("no row for mutant {name}"));
    let unknown = listed
        .difference(catalogue)
        .map(|name| format!("no mutant {name} exists"));
    absent.chain(unknown).collect()
}

fn parse(text: &str) -> anyhow::Result<Vec<Row>> {
    let document: Table = text.parse()?;
    let rows = document
        .get("mutant")
        .map_or(Some(&[][..]), |rows| Some(rows.as_array()?));
    rows.context("mutant: write [[mutant]]")?
        .iter()
        .map(parse_row)
        .collect()
}

fn parse_row(row: &toml::Value) -> anyhow::Result<Row> {
    let field = |name: &str| row.get(name).and_then(toml::Value::as_str);
    let name = field("name").context("name: text is expected")?.to_owned();
    let explained = field("explained").map(str::to_owned);
    let needs = field("needs").map(str::to_owned);
    let test = field("test").map(str::to_owned);
    if test.is_some() && explained.is_none() {
        bail!("{name}: test: add `explained`, which says why no seed finds it");
    }
    let campaign = row.get("campaign").and_then(toml::Value::as_bool);
    if explained.is_some() || needs.is_some() || campaign == Some(true) {
        return Ok(Row {
            name,
            seeds: 0..0,
            oracle: None,
            explained,
            test,
            needs,
        });
    }
    let range = field("seeds").and_then(|seeds| seeds.split_once(".."));
    let (first, end) = range.with_context(|| {
        format!("{name}: seeds: write \"0..10\", or needs, explained, campaign")
    })?;
    let seeds = first.parse::<u64>()?..end.parse::<u64>()?;
    if seeds.is_empty() || seeds.end > LAST_SEED + 1 {
        bail!("{name}: seeds: a range up to {LAST_SEED} is expected, which pass without it");
    }
    if seeds.end - seeds.start > SEEDS_MAX {
        bail!("{name}: seeds: {SEEDS_MAX} at most");
    }
    let oracle = field("oracle")
        .filter(|oracle| *oracle != "any")
        .map(str::to_owned);
    Ok(Row {
        name,
        seeds,
        oracle,
        explained,
        test,
        needs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str) -> Row {
        Row {
            name: name.to_owned(),
            seeds: 0..9,
            oracle: None,
            explained: None,
            test: None,
            needs: None,
        }
    }

    #[test]
    fn the_table_names_seeds_that_pass_without_the_bug() {
        let text = "[[mutant]]\nname = \"a\"\nseeds = \"2..9\"\noracle = \"any\"\n";
        assert_eq!(
            parse(text).unwrap(),
            [Row {
                seeds: 2..9,
                ..row("a")
            }]
        );
        assert_eq!(parse("# nothing yet\n").unwrap(), []);
        let text = "[[mutant]]\nname = \"a\"\ncampaign = true\n";
        assert!(parse(text).unwrap()[0].seeds.is_empty());
        assert!(parse("[[mutant]]\nname = \"a\"\n").is_err());
        for seeds in ["9..2", "990..1001", "0..51", "all"] {
            let text = format!("[[mutant]]\nname = \"a\"\nseeds = \"{seeds}\"\n");
            assert!(parse(&text).is_err(), "{seeds}");
        }
    }

    #[test]
    fn a_test_that_stands_in_for_seeds_has_to_run_and_to_fail() {
        let text = "[[mutant]]\nname = \"a\"\ntest = \"t\"\n";
        assert!(parse(&format!("{text}campaign = true\n")).is_err());
        let rows = parse(&format!("{text}explained = \"why\"\n")).unwrap();
        assert_eq!(rows[0].test.as_deref(), Some("t"));
        let check = |passed, failed| test_verdict("t", Tally { passed, failed });
        assert!(check(0, 1).is_ok());
        assert!(check(1, 0).unwrap_err().contains("survived"));
        assert!(check(0, 0).unwrap_err().contains("no unit test"));
    }

    #[test]
    fn seeds_that_no_other_step_runs_are_named_once() {
        let of = |seeds| Row { seeds, ..row("a") };
        let rows = [of(98..102), of(0..0), of(300..301), of(101..102)];
        assert_eq!(beyond(&rows, &(0..100)), [100..101, 101..102, 300..301]);
    }

    #[test]
    fn a_mutant_that_survives_or_has_no_row_is_a_failure() {
        assert!(verdict(&row("a"), &[]).unwrap_err().contains("survived"));
        let found = [(4, "durability".to_owned())];
        assert_eq!(
            verdict(&row("a"), &found).unwrap(),
            "killed by durability at seed 4"
        );
        let other = Row {
            oracle: Some("replicas".into()),
            ..row("a")
        };
        assert!(verdict(&other, &found).is_err());
        let catalogue = BTreeSet::from(["a", "b"]);
        let lines = complaints(&[row("a"), row("c")], &catalogue);
        assert_eq!(lines, ["no row for mutant b", "no mutant c exists"]);
    }
}
