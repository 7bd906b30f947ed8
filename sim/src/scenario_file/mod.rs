//! A scenario file: a cluster, its workload and its faults, written in TOML (docs/simulation/scenarios.md).
//!
//! It compiles to an ordinary [`Plan`], so its failures give tapes that replay and shrink like those of a seed.
//! Invariants: a mistake is refused with its line before anything runs; every fault has to strike.

mod document;
mod faults;
mod sites;
mod text;
mod time;
mod workload;

use std::path::Path;
use std::time::Duration;

use toml::Spanned;

use self::document::Document;
use crate::failure::Failure;
use crate::operators::actions::DRAINED;
use crate::operators::erasure::CODED;
use crate::plan::survival::Survival;
use crate::plan::{Plan, Script};
use crate::run::UNSTRUCK;
use crate::run::missed_faults::names_of as unstruck_names_of;
use crate::tape::{self, Tape};
use crate::workloads::journal::FAULTS;
use crate::world::TimedFault;

/// Far above any scenario within the other limits.
const BYTES_MAX: u64 = 1 << 20;

/// A scenario that has been read and checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScenarioFile {
    plan: Plan,
    /// Each `[[fault]]` in the file's words, with its actions.
    faults: Vec<(String, Vec<TimedFault>)>,
}

/// Why a scenario was refused.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScenarioError {
    /// The file could not be read.
    #[error("{0}")]
    File(#[from] std::io::Error),
    /// Something is wrong with the file as a whole.
    #[error("{0}")]
    Whole(String),
    /// One line has a mistake.
    #[error("line {line}: {reason}")]
    Line {
        /// Its number, from 1.
        line: usize,
        /// What is wrong, and what is allowed.
        reason: String,
    },
}

/// A mistake, and the offset in the text of what has it.
#[derive(Debug)]
struct Mistake {
    offset: Option<usize>,
    reason: String,
}

impl Mistake {
    fn at<T>(value: &Spanned<T>, reason: impl Into<String>) -> Self {
        Self {
            offset: Some(value.span().start),
            reason: reason.into(),
        }
    }

    fn in_text(self, text: &str) -> ScenarioError {
        let Self { offset, reason } = self;
        let Some(offset) = offset else {
            return ScenarioError::Whole(reason);
        };
        let line = line_at(text, offset);
        ScenarioError::Line { line, reason }
    }
}

/// The number of the line of `text` that has this byte, from 1.
fn line_at(text: &str, offset: usize) -> usize {
    1 + text
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count()
}

/// The number that `key` gives, or its `default`.
fn number<T: TryFrom<i64> + Into<i64> + Copy>(
    key: &str,
    given: Option<&Spanned<i64>>,
    default: T,
    [least, most]: [T; 2],
) -> Result<T, Mistake> {
    let Some(given) = given else {
        return Ok(default);
    };
    let (value, least, most): (i64, i64, i64) = (*given.get_ref(), least.into(), most.into());
    let fitting = T::try_from(value).ok();
    let fitting = fitting.filter(|_| (least..=most).contains(&value));
    fitting.ok_or_else(|| Mistake::at(given, format!("`{key}` is {least} to {most}, not {value}")))
}

impl ScenarioFile {
    /// Reads a scenario's file.
    ///
    /// # Errors
    /// It cannot be read, or has a mistake.
    #[expect(
        clippy::disallowed_methods,
        reason = "it is read before any world exists"
    )]
    pub fn read(path: &Path) -> Result<Self, ScenarioError> {
        let metadata = std::fs::metadata(path)?;
        // Each process of a sweep reads it again, which a pipe would not allow.
        if !metadata.is_file() || metadata.len() > BYTES_MAX {
            let reason = "a scenario is a regular file of at most 1 MiB";
            return Err(ScenarioError::Whole(reason.into()));
        }
        Self::parse(&std::fs::read(path)?)
    }

    /// Reads a scenario in UTF-8 or UTF-16, with any line ends.
    ///
    /// # Errors
    /// It has a mistake.
    pub fn parse(bytes: &[u8]) -> Result<Self, ScenarioError> {
        let text = text::decode(bytes).map_err(|reason| ScenarioError::Whole(reason.into()))?;
        let Self { plan, faults } = compile(&text).map_err(|mistake| mistake.in_text(&text))?;
        let script = Script::from(plan);
        tape::check(&script).map_err(|error| ScenarioError::Whole(error.to_string()))?;
        Ok(Self {
            plan: script.plan,
            faults,
        })
    }

    /// Its plan. The seed chooses the clients' operations, the placements, and the order of all that is concurrent.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            ..self.plan.clone()
        }
    }

    /// Has a failure of one of its runs name each fault that never struck as the file does.
    pub fn explain(&self, failure: &mut Failure) {
        if failure.oracle != UNSTRUCK {
            return;
        }
        for (label, actions) in &self.faults {
            for name in actions.iter().flat_map(unstruck_names_of) {
                // The spaces keep `1 s` from matching the end of `11 s`.
                failure.text =
                    (failure.text).replacen(&format!(" {name}: "), &format!(" {label}: "), 1);
            }
        }
    }

    /// Whether a run with these `stages` has coded data during its faults, if the file asks for that.
    #[must_use]
    pub fn coding(&self, stages: &[(u64, &str)]) -> Option<&'static str> {
        let has_coded = stages.iter().any(|(_, stage)| *stage == CODED);
        self.plan.has_erasure().then_some(match has_coded {
            true => "erasure coding: data was coded before the faults ended",
            false => "erasure coding: no coded data was seen before the faults ended",
        })
    }

    /// When each drain of a run with these `stages` ended, counted like the file's times.
    #[must_use]
    pub fn drains(stages: &[(u64, &str)]) -> Vec<String> {
        let times_of = |wanted| {
            stages
                .iter()
                .filter(move |it| it.1 == wanted)
                .map(|it| it.0)
        };
        let began_ns = times_of(FAULTS).next().unwrap_or_default();
        let seconds = |at_ns| Duration::from_nanos(at_ns - began_ns).as_secs_f64();
        let line = |at_ns| format!("drain: a node was empty at {:.1} s", seconds(at_ns));
        times_of(DRAINED).map(line).collect()
    }

    /// The scenario in words, with the numbers of its nodes.
    #[must_use]
    pub fn describe(&self) -> String {
        let text = tape::describe(&Tape {
            commit: String::new(),
            mutant: None,
            failure: None,
            trace: 0,
            script: Script::from(self.plan.clone()),
        });
        let text = text + &self.warning().unwrap_or_default();
        text.trim_end().to_owned()
    }

    /// What the oracles excuse, if the faults damage more nodes than they count as survivable.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let survival = Survival::of(&Script::from(self.plan.clone()));
        let damaged = survival.damaged().len();
        (!survival.is_survivable()).then(|| {
            format!(
                "warning: the faults damage the drives of {damaged} of the nodes, more than the \
                 oracles count as survivable: healing is not checked, and a run that loses data or \
                 stops serving passes with `excused=`; a wrong answer still fails"
            )
        })
    }
}

fn compile(text: &str) -> Result<ScenarioFile, Mistake> {
    let document = Document::parse(text)?;
    let mut plan = Plan {
        must_strike: true,
        wide_draws: true,
        ..Plan::plain()
    };
    plan.set_layout(sites::layout(&document)?);
    workload::add_to(&mut plan, &document)?;
    let actions = faults::compile(&plan, &document.faults)?;
    plan.faults = actions.concat();
    plan.faults.sort_by_key(|action| action.at_ns);
    let labels = document.faults.iter().map(|it| faults::label(it, text));
    let faults = labels.zip(actions).collect();
    Ok(ScenarioFile { plan, faults })
}

#[cfg(test)]
mod tests;
