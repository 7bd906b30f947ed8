//! The files of a sweep's results.
//!
//! Invariant: each is written whatever becomes of the others, and none is begun that was not known to be writable
//! before the first seed ran.

use std::path::Path;
use std::process::ExitCode;

use hedgerow_jepsen::report::junit;
use hedgerow_sim::coverage;
use hedgerow_sim::world::Coverage;
use serde_json::{Value, json};

use super::outcome::Outcome;
use crate::out::say;
use crate::result_file::ResultFile;

/// What ended a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// Every seed was run.
    Seeds,
    /// The time was up.
    Budget,
    /// There were as many failures as asked for.
    Failures,
    /// Somebody had enough.
    Interrupt,
}

impl Ended {
    fn word(self) -> &'static str {
        match self {
            Self::Seeds => "seeds",
            Self::Budget => "budget",
            Self::Failures => "failures",
            Self::Interrupt => "interrupt",
        }
    }
}

/// Where results go.
pub(super) struct Results {
    json: Option<ResultFile>,
    junit: Option<ResultFile>,
    coverage: Option<ResultFile>,
}

impl Results {
    /// Sees to it that all of these can be written.
    pub(super) fn open(
        json: Option<&Path>,
        junit: Option<&Path>,
        coverage: Option<&Path>,
    ) -> Result<Self, ExitCode> {
        Ok(Self {
            json: ResultFile::open(json)?,
            junit: ResultFile::open(junit)?,
            coverage: ResultFile::open(coverage)?,
        })
    }

    fn files(&self) -> impl Iterator<Item = &ResultFile> {
        let files = [&self.json, &self.junit, &self.coverage];
        files.into_iter().flatten()
    }

    /// Whether what is known so far can be kept.
    pub(super) fn can_be_saved(&self) -> bool {
        self.files().any(ResultFile::is_replaceable)
    }

    /// Writes all of them: when the sweep has ended, or what is known while it goes on. `left` seeds are not run.
    pub(super) fn write(
        &self,
        outcomes: &[Outcome],
        left: u64,
        ended: Option<Ended>,
    ) -> Result<(), ExitCode> {
        let put = |file: &Option<ResultFile>, text: &dyn Fn() -> String| match file {
            // What is no plain file takes one document: the last.
            Some(file) if ended.is_some() || file.is_replaceable() => file.replace(&text()),
            _ => Ok(()),
        };
        let json = put(&self.json, &|| {
            format!("{:#}\n", document(outcomes, left, ended))
        });
        let junit = put(&self.junit, &|| report(outcomes, left, ended));
        let coverage = put(&self.coverage, &|| {
            let document = coverage::document(&covered(outcomes), outcomes.len());
            format!("{document:#}\n")
        });
        json.and(junit).and(coverage)
    }

    /// Prints the table of coverage, if that was asked for.
    pub(super) fn tell_coverage(&self, outcomes: &[Outcome]) {
        if self.coverage.is_some() {
            say!("{}", coverage::table(&covered(outcomes)).trim_end());
        }
    }
}

/// What struck during what, added up.
fn covered(outcomes: &[Outcome]) -> Coverage {
    let mut total = Coverage::new();
    for outcome in outcomes {
        coverage::add_line(&mut total, outcome.coverage());
    }
    total
}

/// The sum of a figure over all seeds that tell it.
pub(super) fn sum(outcomes: &[Outcome], name: &str) -> f64 {
    let figures = outcomes.iter().filter_map(|outcome| outcome.figure(name));
    // A sum of nothing would be -0.
    figures.fold(0.0, |sum, figure| sum + figure)
}

/// How many seeds failed.
pub(super) fn failed(outcomes: &[Outcome]) -> usize {
    outcomes.iter().filter(|outcome| outcome.code != 0).count()
}

/// JUnit's XML. The seeds that were not run are one case: an error, unless an option ended the sweep.
fn report(outcomes: &[Outcome], left: u64, ended: Option<Ended>) -> String {
    let case = |outcome: &Outcome| match (outcome.case().reported(), outcome.field("excused")) {
        (case, Some(oracle)) if outcome.code == 0 => case.skipped(&format!(
            "the oracle {oracle} failed, and was excused since the faults were not survivable"
        )),
        (case, _) => case,
    };
    let rest = junit::Case::new("remaining seeds", 0.0);
    let said = |why: &str| format!("{left} seeds were not run: {why}");
    let rest = match ended {
        Some(Ended::Budget) if !outcomes.is_empty() => rest.skipped(&said("the time was up")),
        Some(Ended::Failures) => rest.skipped(&said("--stop-after was reached")),
        Some(Ended::Budget) => rest.with_error("not run", &said("the time was up"), ""),
        Some(Ended::Interrupt) => rest.with_error("interrupted", &said("interrupted"), ""),
        Some(Ended::Seeds) | None => rest.with_error(
            "unfinished",
            &said("the sweep was killed, or still runs"),
            "",
        ),
    };
    let cases = outcomes.iter().map(case).chain((left > 0).then_some(rest));
    junit::document("hedgerow-sim sweep", &Vec::from_iter(cases))
}

fn document(outcomes: &[Outcome], left: u64, ended: Option<Ended>) -> Value {
    let rows: Vec<Value> = outcomes.iter().map(Outcome::row).collect();
    json!({
        "schema_version": 2,
        "commit": env!("HEDGEROW_COMMIT"),
        "seeds": rows.len(),
        "failed": failed(outcomes),
        "ended_by": ended.map(Ended::word),
        "seeds_left": left,
        "virtual_s": sum(outcomes, "virtual_s"),
        "cpu_s": sum(outcomes, "cpu_s"),
        "results": rows,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_kept_while_the_sweep_goes_on_and_each_by_itself() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        let (json, junit) = (folder.join("a/seeds.json"), folder.join("b/seeds.xml"));
        let results = Results::open(Some(&json), Some(&junit), None).expect("both can be written");
        let outcomes = [Outcome {
            seed: 7,
            code: 0,
            output: "seed 7: pass trace=00 virtual_s=30.000 wall_s=2.250\n".into(),
            is_shown: false,
            story: Vec::new(),
            page: None,
        }];
        let read = || -> Value {
            let text = std::fs::read_to_string(&json).expect("it was written");
            serde_json::from_str(&text).expect("well formed")
        };
        assert!(results.can_be_saved());
        let saved = results.write(&outcomes, 2, None);
        saved.expect("they can be written");
        assert_eq!(
            (&read()["ended_by"], &read()["seeds_left"]),
            (&Value::Null, &json!(2))
        );
        std::fs::remove_dir_all(folder.join("b")).expect("it was made");
        let written = results.write(&outcomes, 0, Some(Ended::Seeds));
        assert!(written.is_err(), "the directory of one has gone");
        assert_eq!(
            (&read()["ended_by"], &read()["virtual_s"]),
            (&json!("seeds"), &json!(30.0))
        );
    }

    #[test]
    fn the_report_marks_excused_seeds_and_seeds_that_were_not_run() {
        let outcomes = [Outcome {
            seed: 7,
            code: 0,
            output: "seed 7: pass excused=service trace=00\n".into(),
            is_shown: false,
            story: Vec::new(),
            page: None,
        }];
        for (left, ended, counts) in [
            (0, Some(Ended::Seeds), r#"errors="0" skipped="1""#),
            (47, Some(Ended::Budget), r#"errors="0" skipped="2""#),
            (47, Some(Ended::Interrupt), r#"errors="1" skipped="1""#),
            (47, None, r#"errors="1" skipped="1""#),
        ] {
            let text = report(&outcomes, left, ended);
            assert!(
                text.contains(counts) && text.contains("the oracle service failed"),
                "{text}"
            );
            assert_eq!(text.contains("47 seeds were not run"), left > 0);
        }
    }
}
