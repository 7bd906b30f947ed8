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

use toml::Spanned;

use crate::scenario::survival::Survival;
use crate::scenario::{Plan, Script};
use crate::tape::{self, Tape};

use self::document::Document;

/// Far above any scenario within the other limits.
const BYTES_MAX: u64 = 1 << 20;

/// A scenario that has been read and checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScenarioFile {
    plan: Plan,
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
        let breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n');
        let line = 1 + breaks.count();
        ScenarioError::Line { line, reason }
    }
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
        let plan = compile(&text).map_err(|mistake| mistake.in_text(&text))?;
        let script = Script::from(plan);
        tape::check(&script).map_err(|error| ScenarioError::Whole(error.to_string()))?;
        Ok(Self { plan: script.plan })
    }

    /// Its plan. The seed chooses the clients' operations, the placements, and the order of all that is concurrent.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            ..self.plan.clone()
        }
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

fn compile(text: &str) -> Result<Plan, Mistake> {
    let document = Document::parse(text)?;
    let mut plan = Plan {
        must_strike: true,
        wide_draws: true,
        ..Plan::plain()
    };
    plan.set_layout(sites::layout(&document)?);
    workload::add_to(&mut plan, &document)?;
    plan.faults = faults::compile(&plan, &document.faults)?;
    Ok(plan)
}

#[cfg(test)]
mod tests;
