//! Two initiators on two proxies increment one counter by COMPARE AND WRITE, while each proxy and
//! each storage node is killed in turn.
//!
//! The initiators are libiscsi, driven by `tests/iscsi/counter.py`, which checks every value that
//! it reads. Each stays with its own proxy, so the other must go on alone while that one is down.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::step;
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Node};
use crate::repository;
use crate::run::Background;

const DISK: &str = "counter";
const STORAGE_NODES: usize = 3;
const PROXIES: usize = 2;
/// Increments of each initiator between two faults.
const INCREMENTS: u32 = 15;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let proxies = STORAGE_NODES..STORAGE_NODES + PROXIES;
    let plan = Cluster::plan(folder).nodes(proxies.end);
    let plan = plan.configure(proxies, |config| {
        config.roles = &["proxy"];
        config.serve(&[Iscsi]);
    });
    let mut cluster = step("start three storage nodes and two proxies", || plan.start())?;
    cluster.ask(&format!(
        "disk create {DISK} 1GiB --block-size 512 --clustered"
    ))?;
    let figures = count_through_faults(&mut cluster.nodes)?;
    step("stop", || cluster.stop())?;
    Ok(figures)
}

fn count_through_faults(nodes: &mut [Node]) -> anyhow::Result<String> {
    let mut initiators = Vec::new();
    for (number, proxy) in nodes[STORAGE_NODES..].iter().enumerate() {
        let mut python = Command::new("python3");
        python.arg(repository::root().join("tests/iscsi/counter.py"));
        python.args([
            &proxy.endpoint(Iscsi),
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
            nodes[victim].start()?;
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
            initiator.wait_line("counted", CONVERGE_TIMEOUT)?;
        }
    }
    Ok(())
}

/// The three numbers with which an initiator answers `line`.
fn ask(initiator: &mut Background, line: &str, mark: &str) -> anyhow::Result<[u64; 3]> {
    initiator.say(line)?;
    let answer = initiator.wait_line(mark, CONVERGE_TIMEOUT)?;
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
