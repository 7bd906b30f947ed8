//! One of two hosts loses its link to the disk's holder, and keeps its other paths.
//!
//! The other host keeps the disk at that node, so only a hand-over serves the first. What the first
//! has sent on the lost link arrives when the link returns.

use std::sync::Arc;

use futures_util::future::{join, join_all};

use super::host::{Host, Path};
use super::mishap::Schedule;
use super::valve::Hold;
use super::{RETRY_PAUSE_MS, perform};
use crate::oracles::registers::Access;
use crate::workloads::hosts::workload::{BLOCKS, Workload};
use crate::world::NodeIndex;

/// Until the host gives up the paths of a lost link, and resends their commands.
const TIMEOUT_MS: u64 = 200;
/// For late writes to arrive, and for a new host to connect all of its paths.
const SETTLE_MS: u64 = 3_000;
/// Under the faults the link is lost within this time, so that most hand-overs fall into them too.
const START_MS_MAX: u64 = 5_000;

/// A host's lost link to one node.
struct LostLink {
    host: Arc<Host>,
    paths: Vec<Arc<Path>>,
}

impl LostLink {
    fn begin(host: &Arc<Host>, node: NodeIndex) -> Self {
        host.note(&format!("losing its link to {node}"));
        host.state().unreachable = Some(node);
        let mut paths = host.paths();
        paths.retain(|path| path.node == node);
        for path in &paths {
            path.valve.close(Hold {
                after_writes: 0,
                includes_admin: true,
            });
        }
        let host = Arc::clone(host);
        Self { host, paths }
    }

    async fn time_out(&self) {
        self.host.workload.pause(TIMEOUT_MS).await;
        for path in &self.paths {
            path.given_up.set(());
        }
    }

    async fn end(self) {
        for path in &self.paths {
            path.valve.open();
        }
        self.host.state().unreachable = None;
        self.host.workload.pause(SETTLE_MS).await;
        for path in &self.paths {
            path.controller.abandon();
        }
    }
}

/// Has `host` lose its link to the node that serves it, until the faults end.
pub(super) async fn strike(host: Arc<Host>) {
    let (workload, mut random) = (&host.workload, host.random("link", 0));
    workload.pause(random.below(START_MS_MAX)).await;
    let holder = loop {
        if !workload.pause(RETRY_PAUSE_MS).await {
            return;
        }
        let mut paths = host.paths().into_iter();
        if let Some(path) = paths.find(|path| path.controller.namespace().is_optimized) {
            break path.node;
        }
    };
    let link = LostLink::begin(&host, holder);
    link.time_out().await;
    while workload.pause(RETRY_PAUSE_MS).await {}
    link.end().await;
    workload.count("link-loss");
}

/// On the healed cluster. Returns once a host without a link to the holder has been served although
/// an idle host stayed there, and the idle host has followed the disk.
pub(super) async fn drill(workload: Arc<Workload>) {
    let start = |number| Host::start(Arc::clone(&workload), number, Schedule::default());
    let (busy, idle) = (start(1).await, start(2).await);
    let mut random = busy.random("link", 1);
    idle.optimized(&mut random).await;
    workload.pause(SETTLE_MS).await;
    let holder = busy.optimized(&mut random).await.node;
    // The members of a pair are one port, so a second node need not be a second path.
    let has_other_path =
        !workload.cluster.plan().pair && busy.paths().iter().any(|path| path.node != holder);
    if has_other_path {
        (workload.console).note(format!("waiting for a hand-over from {holder}"));
        let link = LostLink::begin(&busy, holder);
        join(use_all(&busy, Access::Write), link.time_out()).await;
        use_all(&busy, Access::Write).await;
        link.end().await;
        use_all(&idle, Access::Read).await;
        workload.count("hand-over");
    }
    busy.stop();
    idle.stop();
}

async fn use_all(host: &Arc<Host>, access: Access) {
    let use_block = |block: usize| async move {
        let mut random = host.random("link", host.workload.tick());
        while !perform(host, block..block + 1, access, &mut random).await {
            host.workload.pause(RETRY_PAUSE_MS).await;
        }
    };
    join_all((0..BLOCKS).map(use_block)).await;
}
