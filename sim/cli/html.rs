//! `--html` and `--no-html`: when a run's page is written, and where.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use hedgerow_sim::operators::NO_INCIDENTS;
use hedgerow_sim::plan::Script;
use hedgerow_sim::run::Report;
use hedgerow_sim::story::{self, Story};
use hedgerow_sim::timeline::{self, Subject};

use crate::again::Again;
use crate::out::say;
use crate::result_file::ResultFile;
use crate::signals::keep_apart;
use crate::worker::own_program;
use crate::{limit_cpu, panics};

/// A run that is recorded takes longer than one that is not, and is known to end.
const PAGE_CPU_SECONDS: u64 = 3_600;

/// What the line that names the page begins with.
const TIMELINE: &str = "timeline: ";

/// The options.
#[derive(Args, Debug)]
pub(crate) struct Html {
    /// Write the run's timeline here, whatever came of it [default: of a failed run,
    /// hedgerow-sim-NAME.html in this directory]
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write no timeline
    #[arg(long, conflicts_with = "html")]
    no_html: bool,
}

impl Html {
    /// Sees to it, before anything runs, that the page can be written where it was asked for.
    pub(crate) fn check(&self) -> Result<(), ExitCode> {
        ResultFile::open(self.html.as_deref()).map(|_| ())
    }

    /// Writes the page if it is wanted: runs the script again, this time recording everything. Adds the page's
    /// line to `notes`, and returns the failure's story, which is empty if there was no second run.
    pub(crate) fn write(
        &self,
        script: &Script,
        report: &Report,
        again: &Again<'_>,
        mutant: Option<&str>,
        notes: &mut Vec<String>,
    ) -> Story {
        let mut story = Story::default();
        if self.no_html || (self.html.is_none() && report.verdict.is_ok()) {
            return story;
        }
        let name = again.file_name();
        let usual = || PathBuf::from(format!("hedgerow-sim-{name}.html"));
        let path = self.html.clone().unwrap_or_else(usual);
        if let Err(failure) = &report.verdict {
            // At once, since a time limit may end this process before the story is told.
            let oracle = failure.oracle;
            say!("the oracle `{oracle}` has fired; running again to record the story");
        }
        limit_cpu(PAGE_CPU_SECONDS);
        let recorded = panics::located(|| {
            let recorded;
            (recorded, story) = story::record(script);
            recorded
        });
        let mut remarks = remarks(&recorded);
        if recorded.trace_hash != report.trace_hash {
            remarks.push(format!(
                "the code is not deterministic: the run that was recorded for the timeline has the \
                 trace {:016x}, and the reported run had {:016x}",
                recorded.trace_hash, report.trace_hash
            ));
            notes.extend(remarks.last().cloned());
        }
        let subject = Subject {
            name: again.name(),
            command: again.command(),
            commit: env!("HEDGEROW_COMMIT"),
            mutant,
            remarks,
        };
        let page = timeline::page_with_story(script, &recorded, &subject, &story);
        // Whoever cannot write has said so.
        let file = ResultFile::open(Some(&path)).ok().flatten();
        if file.is_some_and(|file| file.replace(&page).is_ok()) {
            notes.push(format!("{TIMELINE}{}", path.display()));
        }
        story
    }
}

/// What a run was excused from, and why.
pub(crate) fn remarks(report: &Report) -> Vec<String> {
    let excused = report.excused.iter().map(|failure| {
        let (oracle, text) = (failure.oracle, &failure.text);
        format!("excused, since the faults were not survivable: {oracle}: {text}")
    });
    let unserved = (report.unserved.iter())
        .map(|why| format!("availability was not required while nodes were away: {why}"));
    let skipped = (report
        .stages
        .iter()
        .filter(|(_, stage)| *stage == NO_INCIDENTS))
    .map(|_| "no incident struck, since the cluster was damaged or not ok".to_owned());
    excused.chain(unserved).chain(skipped).collect()
}

/// Has a failed run write its page in a process of its own, into `folder` or where this one runs, and says where it is.
pub(crate) fn write_apart(again: &Again<'_>, folder: Option<&Path>) -> Option<PathBuf> {
    let (path, _) = run_apart(again, folder)?;
    say!("{TIMELINE}{}", path.display());
    Some(path)
}

/// As [`write_apart`], but prints nothing. Returns the page's path, and what that process printed, story included.
pub(crate) fn run_apart(again: &Again<'_>, folder: Option<&Path>) -> Option<(PathBuf, String)> {
    let folder = folder.unwrap_or(Path::new(""));
    let run = |program: PathBuf| {
        let mut command = Command::new(program);
        keep_apart(&mut command)
            .args(again.arguments())
            .stdin(Stdio::null());
        if folder != Path::new("") {
            command.current_dir(folder);
        }
        command.output()
    };
    let reason = match own_program().and_then(run) {
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stdout);
            if let Some(name) = text.lines().find_map(|line| line.strip_prefix(TIMELINE)) {
                let path = folder.join(name);
                let line = format!("{TIMELINE}{}", path.display());
                let text = text.replacen(&format!("{TIMELINE}{name}"), &line, 1);
                return Some((path, text));
            }
            let errors = String::from_utf8_lossy(&output.stderr);
            errors.lines().next_back().unwrap_or("it passed").to_owned()
        }
        Err(error) => error.to_string(),
    };
    eprintln!("hedgerow-sim: {}: no timeline: {reason}", again.name());
    None
}
