//! `hedgerow cluster upgrade --plan` and `--roll`: restarts the nodes one at a time.
//!
//! Invariants: a node is told to stop only while the cluster is whole, and not while it is the
//! active proxy of a pair; the roll goes on only once that node has really started again, with
//! this release; no node is told to stop while some node's file is known to need a change.
//! Does not: install anything. The operator does, or the command of `--exec`.

mod files;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hedgerow_admin::{AdminError, ErrorCode, Node, Pair, PairRole, roll_obstacle, roll_order};
use serde_json::json;

use self::files::FileState;
use crate::client::{Session, shell_word};
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable};

/// Pause between two looks at the cluster.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// The options of `cluster upgrade` that restart nodes.
#[derive(clap::Args, Debug)]
pub(crate) struct RollOptions {
    /// Only show the order in which `--roll` restarts the nodes, and the nodes whose
    /// configuration files need a change first
    #[arg(long, conflicts_with_all = ["check", "roll", "ignore_down", "yes"])]
    pub(crate) plan: bool,
    /// First have every node restarted, one at a time and only while the cluster is whole. It says
    /// which node is next, and waits for its restart. An active proxy fails over first
    #[arg(long, conflicts_with_all = ["check", "ignore_down"])]
    pub(crate) roll: bool,
    /// Upgrade and restart each node with this shell command. It gets HEDGEROW_NODE,
    /// HEDGEROW_NODE_ID and HEDGEROW_NODE_HOST
    #[arg(long, value_name = "COMMAND", requires = "roll")]
    exec: Option<String>,
    /// Leave out this node, which an interrupted roll has restarted. Can be repeated
    #[arg(long, value_name = "NODE", requires = "roll")]
    skip: Vec<String>,
    /// How long to wait for one restart, or for the cluster to be whole [default: 1h]
    #[arg(long, value_name = "DURATION", requires = "roll", value_parser = timeout)]
    timeout: Option<Duration>,
}

fn timeout(text: &str) -> Result<Duration, String> {
    let duration = crate::duration::parse(text)?;
    let milliseconds = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    // A node is in maintenance for as long.
    let checked = hedgerow_protocol::check_maintenance(milliseconds);
    checked.map_err(|_| "it must be from 1s to 7d".to_owned())?;
    Ok(duration)
}

/// The pair that `node` is the active proxy of, if that has another member.
fn led_by<'a>(pairs: &'a [Pair], node: &Node) -> Option<&'a Pair> {
    pairs.iter().find(|pair| {
        let active = pair.member(PairRole::Active);
        pair.members.len() > 1 && active.is_some_and(|active| active.id == node.id)
    })
}

/// The nodes and pairs of a cluster whose feature level allows a roll.
async fn nodes_to_roll(session: &Session) -> anyhow::Result<(Vec<Node>, Vec<Pair>)> {
    let reading = session.client.feature_levels();
    let levels = session.wait("reading feature levels", reading).await?;
    levels.check_rolling()?;
    crate::proxy::nodes_and_pairs(session).await
}

/// Runs `hedgerow cluster upgrade --plan`.
pub(crate) async fn plan(session: &Session) -> anyhow::Result<()> {
    let (nodes, pairs) = nodes_to_roll(session).await?;
    let order = roll_order(&nodes, &pairs);
    let failover = |node| led_by(&pairs, node).map(|pair| &pair.name);
    let checking = files::check(&session.env, &order);
    let files = session.wait("reading the nodes' files", checking).await?;
    if session.options.json {
        let step = |(node, file): (_, &FileState)| json!({ "node": node, "failover_first": failover(node), "file_change": file.advice() });
        let steps: Vec<_> = order.into_iter().zip(&files).map(step).collect();
        say!("{}", render::json(&json!({ "steps": steps })));
        return Ok(());
    }
    let changes = file_changes(&order, &files);
    let rows = order.into_iter().enumerate().map(|(index, node)| {
        let first = failover(node).map_or(String::new(), |pair| format!("fail over {pair}"));
        let step = (index + 1).to_string();
        [step, node.name.clone(), node.roles.join(","), first]
    });
    let columns = [
        Right("STEP", 4),
        Left("NODE", 16),
        Left("ROLES", 18),
        Left("FIRST", 0),
    ];
    say!("{}", render::table(columns, rows));
    if let Some(changes) = changes {
        say!("\n{changes}");
    }
    Ok(())
}

/// A heading, and a line for each of `nodes` whose file is not known to be ready.
fn file_changes(nodes: &[&Node], files: &[FileState]) -> Option<String> {
    let line = |(node, file): (&&Node, &FileState)| {
        let line = format!("{}: {}", node.name, file.advice()?);
        Some(format!("\n  {}", printable(&line)))
    };
    let lines: String = nodes.iter().zip(files).filter_map(line).collect();
    let heading = "These nodes' configuration files need attention before a restart:";
    (!lines.is_empty()).then(|| format!("{heading}{lines}"))
}

/// Restarts the nodes for `hedgerow cluster upgrade --roll`.
pub(crate) async fn roll(session: &Session, options: &RollOptions) -> anyhow::Result<()> {
    let (nodes, pairs) = nodes_to_roll(session).await?;
    let mut order = roll_order(&nodes, &pairs);
    let mut done = options.skip.clone();
    let is_called = |node: &Node, name: &String| node.name == *name || node.id == *name;
    for name in &done {
        let is_known = nodes.iter().any(|node| is_called(node, name));
        ensure!(is_known, "--skip: no node is called {name:?}");
    }
    order.retain(|node| !done.iter().any(|name| is_called(node, name)));
    let roll = Roll {
        session,
        command: options.exec.as_deref(),
        timeout: options.timeout.unwrap_or(Duration::from_secs(3600)),
    };
    roll.check_files(&order).await?;
    for (index, node) in order.iter().enumerate() {
        roll.tell(&format!("[{}/{}] {}", index + 1, order.len(), node.name));
        if let Err(error) = roll.restart(node).await {
            let skip = |name: &String| format!(" --skip {}", shell_word(name));
            let skips: String = done.iter().map(skip).collect();
            let with = if done.is_empty() { "" } else { " with" };
            let name = &node.name;
            let word = shell_word(name);
            let text = format!(
                "the roll stopped at {name}: {error:#}; to go on, run it again{with}{skips}\n\
                 If you give up instead, end its maintenance with `hedgerow cluster maintenance {word} --off`"
            );
            if code_of(&error) == Some(ErrorCode::NeedsUpgrade) {
                return Err(AdminError::new(ErrorCode::NeedsUpgrade, text).into());
            }
            bail!(text);
        }
        done.push(node.name.clone());
    }
    roll.until(|| roll.whole()).await.map(drop)
}

fn code_of(error: &anyhow::Error) -> Option<ErrorCode> {
    error.downcast_ref::<AdminError>().map(|error| error.code)
}

struct Roll<'a> {
    session: &'a Session,
    command: Option<&'a str>,
    timeout: Duration,
}

impl Roll<'_> {
    /// Standard output is kept for the result where that is JSON.
    fn tell(&self, text: &str) {
        match self.session.options.json {
            true => eprintln!("{}", printable(text)),
            false => say!("{}", printable(text)),
        }
    }

    /// Repeats `attempt` while it names an obstacle, and shows each new one.
    async fn until<T, F>(&self, attempt: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let env = &self.session.env;
        let (give_up, mut shown) = (env.now() + self.timeout, String::new());
        loop {
            let error = match attempt().await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let code = code_of(&error);
            if matches!(
                code,
                Some(ErrorCode::Forbidden | ErrorCode::Unauthenticated)
            ) {
                return Err(error);
            }
            if env.now() >= give_up {
                return Err(error.context("timed out"));
            }
            if shown != error.to_string() {
                shown = error.to_string();
                self.tell(&format!("  waiting: {shown}"));
            }
            env.sleep(LOOK_PAUSE).await;
        }
    }

    async fn whole(&self) -> anyhow::Result<(Vec<Node>, Vec<Pair>)> {
        let status = self.session.client.status().await?;
        let pairs = self.session.client.pairs(&status.nodes).await?;
        match roll_obstacle(&status, &pairs) {
            Some(obstacle) => bail!(obstacle),
            None => Ok((status.nodes, pairs)),
        }
    }

    /// Fails if one of `nodes` would not start again with its file.
    async fn check_files(&self, nodes: &[&Node]) -> anyhow::Result<()> {
        let ask_all = || async {
            let files = files::check(&self.session.env, nodes).await?;
            match files.iter().position(|file| *file == FileState::Silent) {
                Some(index) => bail!("node {} does not answer", nodes[index].name),
                None => Ok(files),
            }
        };
        let files = self.until(ask_all).await?;
        let Some(changes) = file_changes(nodes, &files) else {
            return Ok(());
        };
        let is_needed = |file: &FileState| matches!(file, FileState::NeedsChange(_));
        ensure!(
            !files.iter().any(is_needed),
            "no node was stopped. {changes}"
        );
        changes.lines().for_each(|line| self.tell(line));
        Ok(())
    }

    async fn maintain(&self, node: &Node, duration: Option<Duration>) -> anyhow::Result<()> {
        let client = &self.session.client;
        client.set_maintenance(&node.id, duration, false).await?;
        Ok(())
    }

    /// Makes `node` ready to stop, and returns its start count.
    async fn prepare(&self, node: &Node) -> anyhow::Result<u64> {
        let client = &self.session.client;
        let (nodes, pairs) = self.whole().await?;
        let starts = client.start_count(&node.address).await;
        let starts = starts.with_context(|| format!("{} does not answer", node.address))?;
        self.maintain(node, Some(self.timeout)).await?;
        if let Some(pair) = led_by(&pairs, node) {
            let moved = client.fail_over(pair, &nodes).await?;
            self.tell(&format!("  {}", crate::proxy::whereabouts(&moved)));
            let is_still = led_by(std::slice::from_ref(&moved), node).is_some();
            ensure!(!is_still, "{} is still active", node.name);
        }
        Ok(starts)
    }

    async fn is_upgraded(&self, node: &Node) -> anyhow::Result<bool> {
        let levels = self.session.client.feature_levels().await?;
        let is_upgraded = levels.is_upgraded(&node.id);
        is_upgraded.with_context(|| format!("{} has not reported its level yet", node.name))
    }

    async fn restart(&self, node: &Node) -> anyhow::Result<()> {
        let starts = self.until(|| self.prepare(node)).await?;
        match self.command {
            Some(command) => execute(command, node).await?,
            None => self.tell(&format!("  upgrade and restart {} now", node.name)),
        }
        let restarted = || async {
            match self.session.client.start_count(&node.address).await {
                Some(now) if now != starts => Ok(()),
                Some(_) => bail!("{} has not restarted yet", node.name),
                None => bail!("{} does not serve yet", node.name),
            }
        };
        self.until(restarted).await?;
        if !self.until(|| self.is_upgraded(node)).await? {
            let text = format!("{} came back with an older release", node.name);
            return Err(AdminError::new(ErrorCode::NeedsUpgrade, text).into());
        }
        self.until(|| self.maintain(node, None)).await
    }
}

async fn execute(command: &str, node: &Node) -> anyhow::Result<()> {
    let (host, _port) = node.address.rsplit_once(':').unwrap_or_default();
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdout(std::io::stderr()).envs([
        ("HEDGEROW_NODE", node.name.as_str()),
        ("HEDGEROW_NODE_ID", node.id.as_str()),
        ("HEDGEROW_NODE_HOST", host.trim_matches(['[', ']'])),
    ]);
    let status = tokio::task::spawn_blocking(move || shell.status()).await?;
    let status = status.context("sh cannot be started")?;
    ensure!(status.success(), "the command of --exec failed: {status}");
    Ok(())
}
