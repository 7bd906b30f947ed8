//! The file of an operator's commands that inject and undo faults, and the steps of each fault.
//!
//! Invariants: a fault is possible only if every node that it strikes has both its command and the
//! one that undoes it; names and hosts reach a command as variables, never as part of its text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use hedgerow_jepsen::run::{Fault, Link, LinkRules, NodeNames, TestPlan, apart};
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
    Slow,
    Delayed,
    Unslow,
    Skew,
    Unskew,
    Logs,
}

impl Action {
    fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// An action on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step {
    pub(super) node: u16,
    argument: Argument,
    action: Action,
}

/// What a command is told beside its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Argument {
    None,
    /// The node drops what it receives from this peer.
    Peer(u16),
    /// The node delays what it sends to the nodes whose bits are set in `peers`.
    Delay {
        peers: u16,
        delay_ms: u64,
        jitter_ms: u64,
    },
    /// The node's wall clock is off by so many milliseconds.
    Offset(i64),
}

impl Step {
    /// The step that undoes this one.
    pub(super) fn undoing(self) -> Self {
        let action = match self.action {
            Action::Kill | Action::Stop | Action::Start => Action::Start,
            Action::Pause | Action::Resume => Action::Resume,
            Action::Cut | Action::Dropped | Action::Heal => Action::Heal,
            Action::Slow | Action::Delayed | Action::Unslow => Action::Unslow,
            Action::Skew | Action::Unskew => Action::Unskew,
            Action::Logs => unreachable!("reading a log is no step of a fault"),
        };
        Self { action, ..self }
    }

    /// Whether it begins a fault.
    pub(super) fn injects(self) -> bool {
        use Action::{Cut, Kill, Pause, Skew, Slow, Stop};
        matches!(self.action, Kill | Stop | Pause | Cut | Slow | Skew)
    }

    /// The step that asks whether this one has met a packet; `None` if it changes no link.
    fn probe(self) -> Option<Self> {
        let action = match self.action {
            Action::Cut => Action::Dropped,
            Action::Slow => Action::Delayed,
            _ => return None,
        };
        Some(Self { action, ..self })
    }

    /// Whether it asks about slow links, and not about a cut.
    pub(super) fn is_delay_probe(self) -> bool {
        self.action == Action::Delayed
    }
}

/// One step for each node that sends on `links`; `None` if `rules` do more than delay.
fn delays(links: &[Link], rules: &LinkRules) -> Option<Vec<Step>> {
    let (delay_ms, jitter_ms) = (rules.delay_ms, rules.jitter_ms);
    let only_delays = LinkRules {
        delay_ms,
        jitter_ms,
        ..LinkRules::default()
    };
    let mut senders = BTreeMap::<u16, u16>::new();
    for link in links {
        *senders.entry(link.from).or_default() |= 1 << link.to;
    }
    let step = |(node, peers)| Step {
        node,
        argument: Argument::Delay {
            peers,
            delay_ms,
            jitter_ms,
        },
        action: Action::Slow,
    };
    (*rules == only_delays).then(|| senders.into_iter().map(step).collect())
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

impl Node {
    fn host(&self) -> &str {
        self.host.as_deref().unwrap_or(&self.name)
    }
}

impl FaultFile {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = super::options::read_text(path)?;
        Self::parse(&text).with_context(|| path.display().to_string())
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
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

    pub(super) fn node_names(&self) -> NodeNames {
        NodeNames(self.names().map(str::to_owned).collect())
    }

    /// The steps that begin `fault`; `None` if commands cannot inject it.
    pub(super) fn steps(&self, fault: &Fault) -> Option<Vec<Step>> {
        let on = |action| {
            let step = |node| Step {
                node,
                argument: Argument::None,
                action,
            };
            fault.nodes().into_iter().map(step).collect()
        };
        let cut = |link: &Link| Step {
            node: link.to,
            argument: Argument::Peer(link.from),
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
            Fault::Links { links, rules, .. } => delays(links, rules)?,
            Fault::Clock {
                node,
                wall_offset_ms,
                strobe_ms: 0,
                ..
            } => vec![Step {
                node: *node,
                argument: Argument::Offset(*wall_offset_ms),
                action: Action::Skew,
            }],
            _ => return None,
        })
    }

    /// The steps that print a log, for the nodes that have such a command.
    pub(super) fn log_steps(&self) -> Vec<Step> {
        let step = |node| Step {
            node,
            argument: Argument::None,
            action: Action::Logs,
        };
        let steps = (0..).take(self.nodes.len()).map(step);
        steps.filter(|step| self.command(*step).is_ok()).collect()
    }

    /// The steps that show whether `fault` has met a packet; `None` if it changes no link.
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
    pub(super) fn variables(&self, step: Step) -> Vec<(&'static str, String)> {
        let of = |node: u16, [name, host]: [&'static str; 2]| {
            let node = &self.nodes[usize::from(node)];
            [(name, node.name.clone()), (host, node.host().to_owned())]
        };
        let mut variables = Vec::from(of(step.node, ["NODE", "HOST"]));
        match step.argument {
            Argument::None => {}
            Argument::Peer(peer) => variables.extend(of(peer, ["PEER", "PEER_HOST"])),
            Argument::Delay {
                peers,
                delay_ms,
                jitter_ms,
            } => {
                let nodes = self.nodes.iter().enumerate();
                let nodes = nodes.filter(|(number, _)| peers & (1 << number) != 0);
                let hosts = Vec::from_iter(nodes.map(|(_, node)| node.host()));
                variables.extend([
                    ("PEER_HOSTS", hosts.join(" ")),
                    ("DELAY_MS", delay_ms.to_string()),
                    ("JITTER_MS", jitter_ms.to_string()),
                ]);
            }
            Argument::Offset(offset_ms) => variables.push(("OFFSET_MS", offset_ms.to_string())),
        }
        variables
    }

    /// Such as `heal on a, from b`.
    pub(super) fn describe(&self, step: Step) -> String {
        let name = |node: u16| &self.nodes[usize::from(node)].name;
        let peer = match step.argument {
            Argument::Peer(peer) => format!(", from {}", name(peer)),
            _ => String::new(),
        };
        format!("{} on {}{peer}", step.action.key(), name(step.node))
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
                     pause, strand, partition, slow and clock",
                    timed.kind
                );
            };
            for step in steps.iter().flat_map(|step| [*step, step.undoing()]) {
                used.insert((step.node, step.action), self.command(step)?);
            }
            for probe in self.probes(&timed.fault).into_iter().flatten() {
                let missing = "(none, so this fault of links will not count)";
                used.insert(
                    (probe.node, probe.action),
                    self.command(probe).unwrap_or(missing),
                );
            }
            let [from, to] = [timed.at_ms, timed.until_ms].map(|ms| ms as f64 / 1000.0);
            let fault = timed.fault.text(&self.node_names());
            writeln!(text, "  {from:6.1} to {to:6.1} s  {fault}")?;
        }
        for step in self.log_steps() {
            used.insert((step.node, step.action), self.command(step)?);
        }
        for (node, number) in self.nodes.iter().zip(0..) {
            let (name, host) = (&node.name, node.host());
            writeln!(text, "{name} (HOST={host}):")?;
            for ((_, action), command) in used.iter().filter(|(key, _)| key.0 == number) {
                let command = command.replace('\n', "\n         ");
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
        let nemeses = "kill,restart,rolling,pause,strand,partition,slow,clock";
        let listed = listing(EXAMPLE, nemeses).unwrap();
        assert!(!listed.contains("(none"), "{listed}");
        assert_eq!(listed.matches("  logs   ssh").count(), 3, "{listed}");
        assert_eq!(listed.matches("  heal   ssh").count(), 3, "{listed}");
        assert!(listed.contains("node-3 (HOST=10.0.0.3):"));
        let renamed = listing(&EXAMPLE.replace("node-", "oak"), nemeses).unwrap();
        assert!(
            renamed.contains("kill -9 oak") && !renamed.contains("node-"),
            "{renamed}"
        );
        let own = format!("{EXAMPLE}commands.kill = 'power off'");
        assert_eq!(
            listing(&own, "kill").unwrap().matches("power off").count(),
            1
        );
    }

    #[test]
    fn a_command_is_told_the_peers_the_delay_and_the_offset() {
        let file = FaultFile::parse(EXAMPLE).unwrap();
        let told = |fault: &Fault| {
            let line = |step: Step| {
                let values = file.variables(step).into_iter().skip(2);
                let values = Vec::from_iter(values.map(|(name, value)| format!("{name}={value}")));
                format!("{}: {}", file.describe(step.undoing()), values.join(" "))
            };
            Vec::from_iter(file.steps(fault).unwrap().into_iter().map(line))
        };
        let slow = Fault::Links {
            shape: "slow".to_owned(),
            links: Vec::from([(1, 0), (1, 2), (2, 1)].map(|(from, to)| Link { from, to })),
            rules: LinkRules {
                delay_ms: 40,
                jitter_ms: 7,
                ..LinkRules::default()
            },
        };
        let expected = [
            "unslow on node-2: PEER_HOSTS=10.0.0.1 10.0.0.3 DELAY_MS=40 JITTER_MS=7",
            "unslow on node-3: PEER_HOSTS=10.0.0.2 DELAY_MS=40 JITTER_MS=7",
        ];
        assert_eq!(told(&slow), expected);
        let clock = Fault::Clock {
            node: 0,
            wall_offset_ms: -1_500,
            rate_ppm: 0,
            strobe_ms: 0,
        };
        assert_eq!(told(&clock), ["unskew on node-1: OFFSET_MS=-1500"]);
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
            (EXAMPLE.to_owned(), "lossy", "inject the nemesis lossy"),
            (EXAMPLE.to_owned(), "strobe", "inject the nemesis strobe"),
            (
                EXAMPLE.replace("\nunslow =", "\n#"),
                "slow",
                "no command `unslow`",
            ),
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
