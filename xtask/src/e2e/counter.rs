//! Two initiators on two proxies increment one counter by COMPARE AND WRITE, while each proxy and
//! each storage node is killed in turn.
//!
//! The initiators are libiscsi, driven by `tests/iscsi/counter.py`, which checks every value that
//! it reads. Each stays with its own proxy, so the other must go on alone while that one is down.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cluster::{Node, ask_node, free_ports, program, wait_until, whole};
use super::step;
use crate::repository;
use crate::run::Background;

const DISK: &str = "counter";
const STORAGE_NODES: usize = 3;
const PROXIES: usize = 2;
/// Increments of each initiator between two faults.
const INCREMENTS: u32 = 15;
/// Covers a restart, a lease and an election on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let ports = free_ports(STORAGE_NODES + 2 * PROXIES)?.into_iter();
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let (rpc, portals) = addresses.split_at(STORAGE_NODES + PROXIES);
    let mut nodes = step("start three storage nodes and two proxies", || {
        start(folder, rpc, portals)
    })?;
    let figures = count_through_faults(&mut nodes, portals);
    let logs = |nodes: &[Node]| nodes.iter().map(Node::tail).collect::<Vec<_>>().join("\n");
    let figures = figures.with_context(|| logs(&nodes))?;
    step("stop", || {
        nodes.iter_mut().rev().try_for_each(Node::terminate)
    })?;
    Ok(figures)
}

fn start(folder: &Path, rpc: &[String], portals: &[String]) -> anyhow::Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for index in 0..rpc.len() {
        let portal = index.checked_sub(STORAGE_NODES).map(|at| &*portals[at]);
        let mut node = Node::configure(folder, index + 1, rpc, portal)?;
        node.set_seeds(&rpc[..STORAGE_NODES])?;
        if portal.is_some() {
            node.prepend("roles = [\"proxy\"]\n")?;
        }
        node.start_program(&program(), TIMEOUT)?;
        nodes.push(node);
    }
    await_whole(&nodes)?;
    let create = format!("disk create {DISK} 1GiB --block-size 512 --clustered");
    ask_node(&rpc[0], &Vec::from_iter(create.split(' ')))?;
    Ok(nodes)
}

fn await_whole(nodes: &[Node]) -> anyhow::Result<()> {
    let status = || ask_node(&nodes[0].address, &["status"]);
    wait_until(TIMEOUT, status, |status| whole(status, nodes.len()))
}

fn count_through_faults(nodes: &mut [Node], portals: &[String]) -> anyhow::Result<String> {
    let mut initiators = Vec::new();
    for (number, portal) in portals.iter().enumerate() {
        let mut python = Command::new("python3");
        python.arg(repository::root().join("tests/iscsi/counter.py"));
        python.args([
            portal,
            &format!("iqn.2026-11.io.hedgerow:{DISK}"),
            &number.to_string(),
        ]);
        let name = format!("initiator {number}");
        initiators.push(Background::start_talking(&name, &mut python)?);
    }
    step("both count", || count(&mut initiators, None))?;
    for victim in (0..nodes.len()).rev() {
        let name = nodes[victim].name.clone();
        step(&format!("counting goes on after kill -9 {name}"), || {
            nodes[victim].kill()?;
            count(&mut initiators, victim.checked_sub(STORAGE_NODES))
        })?;
        step(&format!("{name} returns, and both count"), || {
            nodes[victim].start_program(&program(), TIMEOUT)?;
            count(&mut initiators, None)
        })?;
    }
    step("the counter is exact at both proxies", || {
        judge(&mut initiators)
    })
}

/// Waits for further increments of each initiator but the one whose proxy is `down`.
fn count(initiators: &mut [Background], down: Option<usize>) -> anyhow::Result<()> {
    for (number, initiator) in initiators.iter_mut().enumerate() {
        if Some(number) != down {
            initiator.say(&format!("count {INCREMENTS}"))?;
            initiator.wait_line("counted", TIMEOUT)?;
        }
    }
    Ok(())
}

/// The three numbers with which an initiator answers `line`.
fn ask(initiator: &mut Background, line: &str, mark: &str) -> anyhow::Result<[u64; 3]> {
    initiator.say(line)?;
    let answer = initiator.wait_line(mark, TIMEOUT)?;
    let numbers: Result<Vec<u64>, _> = answer.split(' ').map(str::parse).collect();
    numbers?.try_into().ok().context(answer)
}

fn judge(initiators: &mut [Background]) -> anyhow::Result<String> {
    let first = ask(&mut initiators[0], "stop", "tallies")?;
    let second = ask(&mut initiators[1], "stop", "tallies")?;
    let [total, miscompares, unanswered] = [0, 1, 2].map(|at| first[at] + second[at]);
    let wanted = [total, first[0], second[0]];
    for initiator in initiators {
        let block = ask(initiator, "read", "block")?;
        ensure!(block == wanted, "the block holds {block:?}, not {wanted:?}");
    }
    ensure!(miscompares > 0, "the initiators never raced");
    Ok(format!(
        "{total} increments, {miscompares} miscompares, {unanswered} without an answer"
    ))
}
