//! Runs the commands of a fault file, and remembers which faults have not been undone.
//!
//! Invariants: a step is owed its undoing before its command starts, and until the undoing has
//! succeeded; a command that changes something has ended or been killed before its undoing starts; a
//! command that only reads is killed if it is abandoned.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::{join, join_all};
use hedgerow_env::{Env, Instant, event};
use hedgerow_jepsen::run::{Fault, Struck};
use tokio::sync::Mutex;

use super::fault_file::{FaultFile, Step};
use super::logs::Logs;
use crate::os;

/// Longer than systemd waits for a service to stop.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// After an interrupt, a command that injects a fault has so long to end, since its undoing waits.
const INTERRUPT_GRACE: Duration = Duration::from_secs(3);
const COMMAND_POLL: Duration = Duration::from_millis(20);
/// At the end, an undoing that fails is tried so often.
const UNDO_ATTEMPTS: u32 = 3;
const UNDO_PAUSE: Duration = Duration::from_secs(2);
/// In the run's folder, where the report finds it.
const LOG: &str = "logs/commands.log";

/// A command's process. Dropping it kills its process group, unless the command has ended.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) && os::kill_group(self.0.id()).is_ok() {
            drop(self.0.wait());
        }
    }
}

pub(super) struct Nemesis {
    env: Env,
    pub(super) file: FaultFile,
    pub(super) logs: Logs,
    log: PathBuf,
    /// The undoings that are owed, of processes and of links. A lock is held while commands run.
    owed: [Arc<Mutex<BTreeSet<Step>>>; 2],
    interrupted: OnceLock<Instant>,
    /// The steps whose commands were killed because of the interrupt.
    killed: std::sync::Mutex<Vec<Step>>,
}

impl Nemesis {
    pub(super) fn new(env: &Env, file: FaultFile, folder: &Path) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            file,
            logs: Logs::new(folder),
            log: folder.join(LOG),
            owed: Default::default(),
            interrupted: OnceLock::new(),
            killed: std::sync::Mutex::default(),
        })
    }

    fn lane(fault: &Fault) -> usize {
        usize::from(matches!(
            fault,
            Fault::Partition { .. } | Fault::Links { .. }
        ))
    }

    pub(super) async fn begin(self: &Arc<Self>, fault: &Fault) -> anyhow::Result<()> {
        let steps = self.file.steps(fault).context("no command injects it")?;
        let mut owed = Arc::clone(&self.owed[Self::lane(fault)]).lock_owned().await;
        ensure!(owed.is_empty(), "the fault before it has not been undone");
        owed.extend(steps.iter().map(|step| step.undoing()));
        let this = Arc::clone(self);
        let running = async move {
            let outcomes = this.run_all(&steps).await;
            let outcome = outcomes.into_iter().try_for_each(|(_, outcome)| outcome);
            if outcome.is_err() {
                // It may have taken effect in part. What cannot be undone now stays owed.
                drop(this.undo(&mut owed).await);
            }
            outcome
        };
        self.env.to_the_end("fault", running).await
    }

    /// Undoes `fault`, and says whether it struck.
    pub(super) async fn end(self: &Arc<Self>, fault: &Fault) -> Struck {
        // First, since healing a link removes its counter.
        let struck = self.evidence(fault).await;
        match self.end_lane(Self::lane(fault)).await {
            Ok(()) => struck,
            Err(error) => Struck::No(format!("it could not be undone: {error:#}")),
        }
    }

    async fn evidence(&self, fault: &Fault) -> Struck {
        let Some(probes) = self.file.probes(fault) else {
            let steps = self.file.steps(fault).into_iter().flatten();
            let nodes = BTreeSet::from_iter(steps.map(|step| usize::from(step.node)));
            let names = self.file.names().enumerate();
            let names = names.filter_map(|(node, name)| nodes.contains(&node).then_some(name));
            let names = Vec::from_iter(names).join(", ");
            return Struck::Yes(format!("its commands succeeded on {names}"));
        };
        let is_delay = probes.iter().any(|probe| probe.is_delay_probe());
        let (noun, places, verb) = match is_delay {
            true => ("delay", "nodes", "delayed"),
            false => ("drop", "links", "dropped"),
        };
        if let Some(error) = (probes.iter()).find_map(|probe| self.file.command(*probe).err()) {
            return Struck::No(format!("no {noun} was seen, since {error}"));
        }
        let outcomes = self.run_all(&probes).await;
        let seen = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        match (seen.count(), outcomes.len()) {
            (0, all) => Struck::No(format!("none of its {all} {places} {verb} a packet")),
            (count, all) => Struck::Yes(format!("{count} of its {all} {places} {verb} packets")),
        }
    }

    /// A notice of each command that was killed: killing `ssh` does not stop its remote command.
    pub(super) fn killed(&self) -> Vec<String> {
        let notice = |step: &Step| {
            let step = self.file.describe(*step);
            format!("`{step}` was killed at the interrupt; check that it did not take effect later")
        };
        let killed = self.killed.lock().expect("no panic under this lock");
        killed.iter().map(notice).collect()
    }

    /// Starts to undo every fault after an interrupt, in the background. [`Nemesis::heal`] waits for
    /// it, and retries.
    pub(super) fn begin_healing(self: &Arc<Self>) {
        self.interrupted.get_or_init(|| self.env.now());
        let this = Arc::clone(self);
        self.env.spawn("heal", async move {
            drop(join(this.end_lane(1), this.end_lane(0)).await);
        });
    }

    async fn end_lane(self: &Arc<Self>, lane: usize) -> anyhow::Result<()> {
        let mut owed = Arc::clone(&self.owed[lane]).lock_owned().await;
        let this = Arc::clone(self);
        let running = async move { this.undo(&mut owed).await };
        self.env.to_the_end("fault", running).await
    }

    /// Undoes everything. Returns what stays undone, with the commands to run by hand.
    pub(super) async fn heal(self: &Arc<Self>) -> Vec<String> {
        for attempt in 1..=UNDO_ATTEMPTS {
            // Links first, so that a node that starts finds the others.
            let (links, processes) = (self.end_lane(1).await, self.end_lane(0).await);
            if links.and(processes).is_ok() || attempt == UNDO_ATTEMPTS {
                break;
            }
            self.env.sleep(UNDO_PAUSE).await;
        }
        let mut left = Vec::new();
        for owed in &self.owed {
            left.extend(owed.lock().await.iter().map(|step| {
                let command = self.file.command(*step).unwrap_or_default();
                let step = self.file.describe(*step);
                format!("a fault is not undone, since `{step}` failed: {command}")
            }));
        }
        left
    }

    async fn undo(&self, owed: &mut BTreeSet<Step>) -> anyhow::Result<()> {
        let (steps, mut outcome) = (Vec::from_iter(owed.iter().copied()), Ok(()));
        for (step, undone) in self.run_all(&steps).await {
            if undone.is_ok() {
                owed.remove(&step);
            }
            outcome = outcome.and(undone);
        }
        outcome
    }

    /// Nodes act at once, and each takes its steps in turn, since sshd limits concurrent logins.
    async fn run_all(&self, steps: &[Step]) -> Vec<(Step, anyhow::Result<()>)> {
        let nodes: BTreeSet<u16> = steps.iter().map(|step| step.node).collect();
        let in_turn = |node: u16| async move {
            let mut outcomes = Vec::new();
            for &step in steps {
                if step.node == node {
                    let outcome = self.run(step, None).await;
                    if let Err(error) = &outcome {
                        event!(self.env, Warn, "nemesis", "{error:#}");
                    }
                    outcomes.push((step, outcome));
                }
            }
            outcomes
        };
        let outcomes = join_all(nodes.into_iter().map(in_turn)).await;
        outcomes.into_iter().flatten().collect()
    }

    /// A file, and no pipe, so that a server that a command starts does not keep us waiting.
    fn open_log(&self, step: Step) -> std::io::Result<(Stdio, Stdio)> {
        self.log.parent().map(std::fs::create_dir_all).transpose()?;
        let mut options = std::fs::OpenOptions::new();
        let mut log = options.create(true).append(true).open(&self.log)?;
        let line = format!("{} {}\n", self.env.wall(), self.file.describe(step));
        log.write_all(line.as_bytes())?;
        Ok((log.try_clone()?.into(), log.into()))
    }

    /// Runs the command of `step`. Its standard output goes to `output`, by default to the log.
    pub(super) async fn run(&self, step: Step, output: Option<Stdio>) -> anyhow::Result<()> {
        let named = || format!("`{}` (see {LOG})", self.file.describe(step));
        self.execute(step, output).await.with_context(named)
    }

    async fn execute(&self, step: Step, output: Option<Stdio>) -> anyhow::Result<()> {
        let is_overdue = || {
            let since = self.interrupted.get().map(|at| self.env.now().since(*at));
            is_overdue(step, since)
        };
        ensure!(!is_overdue(), "not run, since the test was interrupted");
        // A full disk must not keep a fault from being undone.
        let unlogged = |_| (Stdio::null(), Stdio::null());
        let (stdout, stderr) = self.open_log(step).unwrap_or_else(unlogged);
        let child = Command::new("sh")
            .args(["-c", self.file.command(step)?])
            .envs(self.file.variables(step))
            .stdin(Stdio::null())
            .stdout(output.unwrap_or(stdout))
            .stderr(stderr)
            // Ctrl-C goes to the terminal's process group, and must not cut a command short.
            .process_group(0)
            .spawn()?;
        let mut running = Running(child);
        let give_up = self.env.now() + COMMAND_TIMEOUT;
        while self.env.now() < give_up {
            if let Some(status) = running.0.try_wait()? {
                ensure!(status.success(), "{status}");
                return Ok(());
            }
            if is_overdue() {
                (self.killed.lock().expect("no panic under this lock")).push(step);
                bail!("killed, since the test was interrupted");
            }
            self.env.sleep(COMMAND_POLL).await;
        }
        bail!("no end within {} s", COMMAND_TIMEOUT.as_secs())
    }
}

/// Whether the command of `step` must give way to its undoing, so long after an interrupt.
fn is_overdue(step: Step, since_interrupt: Option<Duration>) -> bool {
    step.injects() && since_interrupt.is_some_and(|since| since >= INTERRUPT_GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupt_ends_a_command_that_injects_and_never_one_that_undoes() {
        let pause = Fault::Pause { nodes: vec![0] };
        let step = FaultFile::default().steps(&pause).unwrap()[0];
        assert!(!is_overdue(step, None) && !is_overdue(step, Some(Duration::ZERO)));
        assert!(is_overdue(step, Some(INTERRUPT_GRACE)));
        assert!(!is_overdue(step.undoing(), Some(COMMAND_TIMEOUT)));
    }
}
