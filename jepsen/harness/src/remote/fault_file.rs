//! The file of an operator's commands that inject and undo faults, and the steps of each fault.
//!
//! Invariants: a fault is possible only if every node that it strikes has both its command and the
//! one that undoes it; names and hosts reach a command as variables, never as part of its text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use hedgerow_jepsen::run::{Fault, Link, LinkRules, TestPlan, apart, node_name};
use serde::Deserialize;

/// As many as a plan has.
const NODES_MAX: usize = 15;

/// The key of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    Kill,
    Stop,
    Start,
    Pause,
    Resume,
    Cut,
    Dropped,
    Heal,
}

impl Action {
    fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// An action on a node; for `Cut`, `Dropped` and `Heal`, on what it receives from `peer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step {
    pub(super) node: u16,
    pub(super) peer: Option<u16>,
    action: Action,
}

impl Step {
    /// The step that undoes this one.
    pub(super) fn undoing(self) -> Self {
        let action = match self.action {
            Action::Kill | Action::Stop | Action::Start => Action::Start,
            Action::Pause | Action::Resume => Action::Resume,
            Action::Cut | Action::Dropped | Action::Heal => Action::Heal,
        };
        Self { action, ..self }
    }

    /// The step that asks whether this cut has dropped a packet; `None` if it is no cut.
    fn probe(self) -> Option<Self> {
        let action = Action::Dropped;
        (self.action == Action::Cut).then_some(Self { action, ..self })
    }
}

/// The file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FaultFile {
    /// For every node.
    #[serde(default)]
    commands: BTreeMap<Action, String>,
    #[serde(default, rename = "node")]
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Node {
    name: String,
    /// By default the name.
    host: Option<String>,
    /// These take precedence.
    #[serde(default)]
    commands: BTreeMap<Action, String>,
}

impl FaultFile {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = super::options::read_text(path)?;
        Self::parse(&text).with_context(|| path.display().to_string())
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let file: Self = toml::from_str(text)?;
        let count = file.nodes.len();
        ensure!(
            (1..=NODES_MAX).contains(&count),
            "it has {count} tables [[node]]; from 1 to {NODES_MAX} are possible"
        );
        let mut names = BTreeSet::new();
        for Node { name, host, .. } in &file.nodes {
            for word in [Some(name), host.as_ref()].into_iter().flatten() {
                let is_odd = |c: char| c.is_whitespace() || c.is_control();
                ensure!(
                    !(word.is_empty() || word.starts_with('-') || word.contains(is_odd)),
                    "{word:?} is no name or host: it is empty, has a space, or starts with '-'"
                );
            }
            ensure!(names.insert(name), "two nodes are called {name}");
        }
        Ok(file)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|node| node.name.as_str())
    }

    /// The steps that begin `fault`; `None` if commands cannot inject it.
    pub(super) fn steps(&self, fault: &Fault) -> Option<Vec<Step>> {
        let on = |action| {
            let step = |node| Step {
                node,
                peer: None,
                action,
            };
            fault.nodes().into_iter().map(step).collect()
        };
        let cut = |link: &Link| Step {
            node: link.to,
            peer: Some(link.from),
            action: Action::Cut,
        };
        Some(match fault {
            Fault::Kill { .. } => on(Action::Kill),
            Fault::Restart { .. } => on(Action::Stop),
            Fault::Pause { .. } => on(Action::Pause),
            Fault::Partition { groups, .. } => {
                let count = u16::try_from(self.nodes.len()).ok()?;
                apart(count, groups).iter().map(cut).collect()
            }
            Fault::Links { links, rules, .. } if *rules == LinkRules::cut() => {
                links.iter().map(cut).collect()
            }
            _ => return None,
        })
    }

    /// The steps that show whether `fault` has dropped a packet; `None` if it cuts no link.
    pub(super) fn probes(&self, fault: &Fault) -> Option<Vec<Step>> {
        self.steps(fault)?.into_iter().map(Step::probe).collect()
    }

    /// The shell command of `step`.
    pub(super) fn command(&self, step: Step) -> anyhow::Result<&str> {
        let node = &self.nodes[usize::from(step.node)];
        let command = (node.commands.get(&step.action)).or(self.commands.get(&step.action));
        let command = command.map(|command| command.trim());
        command
            .filter(|command| !command.is_empty())
            .with_context(|| {
                let key = step.action.key();
                format!("the fault file has no command `{key}` for {}", node.name)
            })
    }

    /// The variables that the command of `step` gets.
    pub(super) fn variables(&self, step: Step) -> Vec<(&'static str, &str)> {
        let of = |node: u16, [name, host]: [&'static str; 2]| {
            let node = &self.nodes[usize::from(node)];
            let address = node.host.as_deref().unwrap_or(&node.name);
            [(name, node.name.as_str()), (host, address)]
        };
        let peer = step.peer.map(|peer| of(peer, ["PEER", "PEER_HOST"]));
        let own = of(step.node, ["NODE", "HOST"]);
        own.into_iter().chain(peer.into_iter().flatten()).collect()
    }

    /// Such as `heal on a, from b`.
    pub(super) fn describe(&self, step: Step) -> String {
        let name = |node: u16| &self.nodes[usize::from(node)].name;
        let peer = step.peer.map(|peer| format!(", from {}", name(peer)));
        let (key, peer) = (step.action.key(), peer.unwrap_or_default());
        format!("{key} on {}{peer}", name(step.node))
    }

    /// Every fault of `plan`, and every command that it runs.
    ///
    /// # Errors
    /// A fault cannot be injected, or not be undone.
    pub(super) fn listing(&self, plan: &TestPlan) -> anyhow::Result<String> {
        let (planned, count) = (plan.all_nodes(), self.nodes.len());
        ensure!(
            usize::from(planned) <= count,
            "the plan has {planned} nodes, and the fault file {count}"
        );
        let (mut text, mut used) = ("faults:\n".to_owned(), BTreeMap::new());
        for timed in &plan.faults {
            let Some(steps) = self.steps(&timed.fault) else {
                bail!(
                    "commands cannot inject the nemesis {}; they can kill, restart, rolling, \
                     pause, strand and partition",
                    timed.kind
                );
            };
            for step in steps.iter().flat_map(|step| [*step, step.undoing()]) {
                used.insert((step.node, step.action), self.command(step)?);
            }
            for probe in self.probes(&timed.fault).into_iter().flatten() {
                let missing = "(none, so no partition will count as a fault)";
                used.insert(
                    (probe.node, probe.action),
                    self.command(probe).unwrap_or(missing),
                );
            }
            let [from, to] = [timed.at_ms, timed.until_ms].map(|ms| ms as f64 / 1000.0);
            writeln!(text, "  {from:6.1} to {to:6.1} s  {}", timed.fault.text())?;
        }
        for (node, number) in self.nodes.iter().zip(0..) {
            let (name, host) = (&node.name, node.host.as_ref().unwrap_or(&node.name));
            writeln!(text, "{} (NODE={name} HOST={host}):", node_name(number))?;
            for ((_, action), command) in used.iter().filter(|(key, _)| key.0 == number) {
                writeln!(text, "  {:<6} {command}", action.key())?;
            }
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_jepsen::run::workload::{RegisterPlan, WorkloadPlan};
    use hedgerow_jepsen::run::{ClientPlan, LEAST_CUT_MS, kinds_named};

    use super::*;

    const EXAMPLE: &str = include_str!("../../../../docs/examples/faults.toml");

    fn listing(text: &str, nemesis: &str) -> Result<String, String> {
        let workload = WorkloadPlan::S3(RegisterPlan {
            keys: 1,
            reads_percent: 50,
            skew: 0,
        });
        let clients = ClientPlan {
            concurrency: 1,
            rate: 1,
            crash_ppm: 0,
            timeout_ms: 1,
        };
        let kinds = kinds_named(nemesis, 3).unwrap();
        let plan = TestPlan::draw(1, (3, 600), workload, clients, (&kinds, LEAST_CUT_MS));
        let listed = FaultFile::parse(text).and_then(|file| file.listing(&plan.unwrap()));
        listed.map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn the_example_has_every_fault_that_commands_can_inject() {
        let listed = listing(EXAMPLE, "kill,restart,rolling,pause,strand,partition").unwrap();
        assert_eq!(listed.matches("  heal   ssh").count(), 3, "{listed}");
        assert!(listed.contains("node-3 (NODE=node-3 HOST=10.0.0.3):"));
        let own = format!("{EXAMPLE}commands.kill = 'power off'");
        assert_eq!(
            listing(&own, "kill").unwrap().matches("power off").count(),
            1
        );
    }

    #[test]
    fn a_fault_that_cannot_be_injected_or_undone_is_refused() {
        for (text, nemesis, said) in [
            (
                EXAMPLE.replace("\nresume =", "\n#"),
                "pause",
                "no command `resume`",
            ),
            (
                EXAMPLE.replace("\nkill =", "\nkil ="),
                "pause",
                "unknown variant `kil`",
            ),
            (EXAMPLE.replace("node-2", "node-1"), "kill", "two nodes"),
            (
                EXAMPLE.replace("10.0.0.2", "-oX"),
                "kill",
                "no name or host",
            ),
            (EXAMPLE.to_owned(), "slow", "cannot inject the nemesis slow"),
            (
                "[[node]]\nname = 'a'".to_owned(),
                "kill",
                "the plan has 3 nodes",
            ),
            (String::new(), "kill", "0 tables"),
        ] {
            let error = listing(&text, nemesis).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }
}
