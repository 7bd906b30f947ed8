//! `--scenario FILE`: the file is read and checked with the command line, before anything runs.

use std::path::PathBuf;

use hedgerow_sim::plan::Plan;
use hedgerow_sim::run::Report;
use hedgerow_sim::scenario_file::ScenarioFile;
use hedgerow_sim::tape::describe_struck;

use crate::again::Again;

/// A run prints so many of the things that were done to its nodes.
const STRUCK_LINES_MAX: usize = 40;

/// A scenario, and where it was read.
#[derive(Debug, Clone)]
pub(crate) struct ScenarioArgument {
    /// Absolute, since a sweep writes timelines from another directory.
    pub(crate) path: PathBuf,
    pub(crate) file: Box<ScenarioFile>,
}

impl ScenarioArgument {
    pub(crate) fn parse(path: &str) -> Result<Self, String> {
        let path = std::path::absolute(path).map_err(|error| error.to_string())?;
        let file = ScenarioFile::read(&path).map_err(|error| error.to_string())?;
        let file = Box::new(file);
        Ok(Self { path, file })
    }

    pub(crate) fn plan(&self, seed: u64) -> Plan {
        self.file.plan(seed)
    }

    /// What repeats one of its seeds.
    pub(crate) fn again<'a>(&'a self, seed: u64, mutant: Option<&'a str>) -> Again<'a> {
        let path = &self.path;
        Again::Scenario { path, seed, mutant }
    }

    /// What a run of it says besides its verdict: when its faults struck, and what the oracles excuse.
    pub(crate) fn notes(&self, report: &Report) -> Vec<String> {
        let mut notes = match report.verdict {
            Ok(()) => describe_struck(report),
            Err(_) => Vec::new(),
        };
        if notes.len() > STRUCK_LINES_MAX {
            let more = notes.drain(STRUCK_LINES_MAX..).count();
            notes.push(format!("({more} more are in the timeline: --html FILE)"));
        }
        if report.verdict.is_ok() {
            notes.extend(ScenarioFile::drains(&report.stages));
            notes.extend(self.file.coding(&report.stages).map(str::to_owned));
        }
        notes.extend(self.file.warning());
        notes
    }
}
