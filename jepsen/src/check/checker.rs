//! [`Checker`]: any model by its name, with its options.
//!
//! Beside the linearizable objects of [`Model`] it has Jepsen's workloads, which ask for less.
//! Invariant: an option that a model does not take is refused, never ignored.

use std::fmt;

use super::isolation::{self, Consistency};
use super::models::{canonical, takes_none};
use super::objects::{IsKeyed, any_pair, objects, transaction_pair};
use super::{Model, ModelError, Objects, Verdict, bank, long_fork, set_full};
use crate::history::{Call, Value};

/// What a history is judged by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checker {
    kind: Kind,
    whose: Objects,
    consistency: Option<Consistency>,
    allows_overdrafts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Object(Model),
    RwRegister,
    Bank,
    SetFull,
    LongFork,
}

const WORKLOADS: [(&str, Kind); 4] = [
    ("rw-register", Kind::RwRegister),
    ("bank", Kind::Bank),
    ("set-full", Kind::SetFull),
    ("long-fork", Kind::LongFork),
];

/// There is no such model, or it has no such option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CheckerError(String);

impl Checker {
    /// The names of all models.
    #[must_use]
    pub fn names() -> Vec<&'static str> {
        let mut names = Model::names();
        names.push("list-append");
        names.extend(WORKLOADS.map(|(name, _)| name));
        names
    }

    /// The model of this name.
    ///
    /// # Errors
    /// There is none.
    pub fn named(name: &str) -> Result<Self, CheckerError> {
        let workload = WORKLOADS.iter().find(|(known, _)| *known == name);
        let kind = workload.map(|(_, kind)| *kind);
        let Some(kind) = kind.or(Model::from_name(name).map(Kind::Object)) else {
            let names = Self::names().join(", ");
            let text = format!("no model is called {name}; there are {names}");
            return Err(CheckerError(text));
        };
        Ok(Self {
            kind,
            whose: Objects::ByKey,
            consistency: None,
            allows_overdrafts: false,
        })
    }

    /// The same, with the calls divided among objects as `whose` says.
    #[must_use]
    pub fn of(self, whose: Objects) -> Self {
        Self { whose, ..self }
    }

    /// The same under a consistency model; without one, transactions are strict serializable.
    ///
    /// # Errors
    /// The model has no transactions.
    pub fn under(mut self, consistency: Consistency) -> Result<Self, CheckerError> {
        if !self.has_transactions() {
            return Err(CheckerError(format!(
                "--consistency-model is for append, rw-register and multi-register, not for {}",
                self.name()
            )));
        }
        self.consistency = Some(consistency);
        Ok(self)
    }

    /// The same, but balances may be negative.
    ///
    /// # Errors
    /// The model is not `bank`.
    pub fn with_negative_balances(mut self) -> Result<Self, CheckerError> {
        if self.kind != Kind::Bank {
            let text = format!("--negative-balances is for bank, not for {}", self.name());
            return Err(CheckerError(text));
        }
        self.allows_overdrafts = true;
        Ok(self)
    }

    /// The model's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        if let Kind::Object(model) = self.kind {
            return model.name();
        }
        let row = WORKLOADS.iter().find(|(_, kind)| *kind == self.kind);
        row.map_or("", |(name, _)| name)
    }

    /// The consistency model, if one was asked for.
    #[must_use]
    pub fn consistency(self) -> Option<Consistency> {
        self.consistency
    }

    fn has_transactions(self) -> bool {
        matches!(
            self.kind,
            Kind::RwRegister | Kind::Object(Model::Append | Model::MultiRegister)
        )
    }

    /// Judges the calls of a history, as [`Model::check`] does.
    ///
    /// # Errors
    /// An initial value that the model does not take, or the line of a call that it does not know.
    pub fn check(self, initial: Option<&Value>, calls: &[Call]) -> Result<Verdict, ModelError> {
        let level = self.consistency.unwrap_or(Consistency::StrictSerializable);
        if let (Kind::Object(model), Consistency::StrictSerializable) = (self.kind, level) {
            return model.check_of(self.whose, initial, calls);
        }
        let (calls, initial) = (canonical(calls), initial.map(Value::canonical));
        let is_keyed: IsKeyed = match (self.whose, self.kind) {
            (Objects::One, _) => |_, _| false,
            (_, Kind::SetFull) if set_full::answers_lack_keys(&calls) => |_, _| false,
            (_, Kind::Bank | Kind::SetFull) => any_pair,
            _ => transaction_pair,
        };
        let (objects, initial) = (objects(&calls, is_keyed, false)?, initial.as_ref());
        match self.kind {
            Kind::Object(Model::Append) => {
                takes_none(initial, "none: lists begin empty")?;
                isolation::check_lists(level, &objects)
            }
            Kind::Object(_) | Kind::RwRegister => {
                isolation::check_registers(level, initial, &objects)
            }
            Kind::Bank => bank::check(initial, self.allows_overdrafts, &objects),
            Kind::SetFull => {
                takes_none(initial, "none: the set begins empty")?;
                set_full::check(&objects)
            }
            Kind::LongFork => {
                takes_none(initial, "none: keys begin as nil")?;
                long_fork::check(&objects)
            }
        }
    }
}

impl fmt::Display for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        (self.consistency).map_or(Ok(()), |level| write!(f, " ({})", level.name()))
    }
}
