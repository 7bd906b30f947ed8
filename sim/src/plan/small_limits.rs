//! The class `small-limits`: page sizes, batch limits and cache budgets so small that a run's few
//! MiB take many pages, and caches evict.

use std::collections::BTreeMap;

use hedgerow_env::{Knob, Random, Tuning};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::classes::Class;

/// One of so many seeds with a mix of faults has the class.
const ONE_SEED_OF: u64 = 2;
/// A knob is set to its least value times one of these.
const FACTORS: [u32; 4] = [1, 1, 3, 8];

/// The settings of [`Knob`]s, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    from = "Option<BTreeMap<String, u32>>",
    into = "Option<BTreeMap<String, u32>>"
)]
pub struct Knobs(BTreeMap<String, u32>);

impl From<Option<BTreeMap<String, u32>>> for Knobs {
    fn from(settings: Option<BTreeMap<String, u32>>) -> Self {
        Self(settings.unwrap_or_default())
    }
}

impl From<Knobs> for Option<BTreeMap<String, u32>> {
    fn from(knobs: Knobs) -> Self {
        Some(knobs.0).filter(|settings| !settings.is_empty())
    }
}

impl Knobs {
    /// How many are set.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether every limit is as on servers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those that are set.
    pub(crate) fn set(&self) -> impl Iterator<Item = Knob> {
        self.0.keys().filter_map(|name| Knob::find(name))
    }

    pub(crate) fn insert(&mut self, knob: Knob, value: u32) {
        self.0.insert(knob.name().to_owned(), value);
    }

    pub(crate) fn reset(&mut self, knob: Knob) {
        self.0.remove(knob.name());
    }

    /// In words, for whoever reads a tape.
    pub(crate) fn text(&self) -> String {
        let settings = self.0.iter().map(|(name, value)| format!("{name} {value}"));
        match self.is_empty() {
            true => String::new(),
            false => format!("small limits: {}\n", Vec::from_iter(settings).join(", ")),
        }
    }

    /// Refuses an unknown knob, and a setting that is too low.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.0.iter().try_for_each(|(name, value)| {
            let knob = Knob::find(name).ok_or_else(|| format!("there is no knob {name:?}"))?;
            match knob.least() {
                least if *value < least => Err(format!("{name}: {value} is less than {least}")),
                _ => Ok(()),
            }
        })
    }

    /// Puts these settings, and no others, in force for the world of this thread.
    pub(crate) fn apply(&self) {
        for knob in Knob::ALL {
            knob.set(self.0.get(knob.name()).copied());
        }
    }
}

/// Sets a quarter, half or all of the knobs. Call it once the plan has its tuning.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::SmallLimits.is_due(random, ONE_SEED_OF, wanted) {
        return;
    }
    let one_of = [1, 2, 2, 4][random.index(4)];
    for knob in Knob::ALL {
        let value = knob.least() * FACTORS[random.index(FACTORS.len())];
        if random.chance(1, one_of) {
            plan.knobs.insert(*knob, value);
        }
    }
    if let Some(tuning) = plan.tuning.as_mut().filter(|_| random.chance(1, 2)) {
        tuning.memory_bytes = Tuning::MEMORY_MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_knob_is_drawn_at_its_least_and_a_tape_cannot_go_lower() {
        let plans: Vec<Plan> = (0..100).map(crate::run::draw).collect();
        assert!(plans.iter().all(|plan| plan.knobs.check().is_ok()));
        for knob in Knob::ALL {
            let is_least = |plan: &Plan| plan.knobs.0.get(knob.name()) == Some(&knob.least());
            assert!(plans.iter().any(is_least), "{knob:?}");
        }
        for (name, value) in [("revert-page", 0), ("revert-pages", 1)] {
            let refusal = Knobs([(name.to_owned(), value)].into()).check();
            assert!(refusal.is_err_and(|text| text.contains(name)));
        }
    }
}
