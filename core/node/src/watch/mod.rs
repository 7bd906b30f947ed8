//! This node as a watcher of its peers, and as the reporter of its own stores. Both begin once
//! the cluster is migrated (`docs/protocol/watching.md`).
//!
//! `watcher` decides what to report of peers, `slowness` which of them are slow, `clocks` which
//! of their clocks count, and `stores` what to report of this node's stores. This file sends the
//! heartbeats.
//!
//! Invariant: a node that agrees with the recorded state sends nothing to the root.

mod clocks;
mod slowness;
pub(crate) mod stores;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{ClockReading, Env, NodeId, event};
use hedgerow_net::{Directory, GroupClient, Peer};
use hedgerow_protocol::{
    ClusterView, Extensions, NodeRecord, NodeReply, NodeRequest, TAG_WALL_CLOCK, Vitals,
    WatchReport,
};

use crate::conditions::Conditions;
use crate::stores::Stores;
use clocks::{Clocks, Heard};
use watcher::{Answer, Watcher};

/// From one round of heartbeats to the next.
const PERIOD: Duration = Duration::from_secs(1);
/// A heartbeat is answered from memory, and ends within its round.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(900);
/// Long enough to try a leader that is not reached, and then another member.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's reply to a heartbeat.
pub(crate) fn vitals(env: &Env, stores: &Stores, directory: &Directory) -> Vitals {
    let view = directory.view();
    let running = stores.all().into_iter();
    let running = running.filter(|store| store.journal().is_stopped().is_none());
    let latencies = running.filter_map(|store| {
        let latency = store.sync_latency()?;
        Some((store.id(), u64::try_from(latency.as_micros()).ok()?))
    });
    let mut extensions = Extensions::default();
    extensions.set_time(TAG_WALL_CLOCK, env.wall());
    Vitals {
        node: stores.node,
        table: directory.epoch(),
        topology: view.topology.index,
        state: view.state.index,
        sync_us: latencies.collect(),
        extensions,
    }
}

/// Reads the peers' clocks once, so that the first request after a start finds the cluster's time.
pub(crate) async fn read_clocks(env: &Env, groups: &GroupClient, own: NodeId) {
    let view = groups.directory().view();
    // Only its choice of peers is used, so its time-out does not matter.
    let peers = Watcher::new(own, PERIOD).peers(&view);
    round(env, groups, &view, &peers, &mut Clocks::new(own)).await;
}

/// Sends each of `peers` a heartbeat, and sets the cluster's time by their answers.
async fn round(
    env: &Env,
    groups: &GroupClient,
    view: &ClusterView,
    peers: &[&NodeRecord],
    clocks: &mut Clocks,
) -> Vec<Answer> {
    let heartbeats = peers.iter().map(|record| heartbeat(env, groups, record));
    let (answers, heard): (Vec<_>, Vec<_>) =
        join_all(heartbeats).await.into_iter().flatten().unzip();
    let watched: Vec<_> = peers.iter().map(|record| record.node).collect();
    let readings = clocks.observe((env.now(), env.wall()), view, &watched, heard.into_iter());
    if readings.is_some() {
        env.set_clock_readings(readings);
    }
    answers
}

/// Watches this node's peers for as long as it lives.
pub(crate) async fn watch_peers(
    env: Env,
    groups: GroupClient,
    stores: Arc<Stores>,
    conditions: Arc<Conditions>,
    down_after: Duration,
) {
    let mut watcher = Watcher::new(stores.node, down_after);
    let mut clocks = Clocks::new(stores.node);
    let mut began = env.now();
    loop {
        env.sleep_until(began + PERIOD).await;
        began = env.now();
        let view = groups.directory().view();
        if !view.state.is_migrated() {
            continue;
        }
        let peers = watcher.peers(&view);
        let answers = round(&env, &groups, &view, &peers, &mut clocks).await;
        let own = vitals(&env, &stores, groups.directory());
        if let Some(ahead) = answers.iter().find(|one| knows_more(&one.vitals, &own)) {
            fetch_updates(&env, &groups, ahead.vitals.node);
        }
        if let Some(report) = watcher.observe(env.now(), &view, &answers, &own) {
            send(&env, &groups, report);
        }
        conditions.set_silent_peers(watcher.silent());
    }
}

async fn heartbeat(
    env: &Env,
    groups: &GroupClient,
    record: &NodeRecord,
) -> Option<(Answer, Heard)> {
    let (peer, sent) = (Peer::new(record.address.clone(), record.node), env.now());
    let reply = groups.node_request(&peer, &NodeRequest::Vitals, HEARTBEAT_TIMEOUT);
    match reply.await? {
        NodeReply::Vitals(vitals) if vitals.node == record.node => {
            let now = env.now();
            let reading = vitals.wall().map(|wall| ClockReading::new(wall, now));
            let round_trip = now.since(sent);
            Some((Answer { round_trip, vitals }, (record.node, reading)))
        }
        _ => None,
    }
}

fn knows_more(peer: &Vitals, own: &Vitals) -> bool {
    peer.table > own.table || peer.topology > own.topology || peer.state > own.state
}

/// In a task of its own, so that it delays no heartbeat.
fn fetch_updates(env: &Env, groups: &GroupClient, node: NodeId) {
    let groups = groups.clone();
    env.spawn("watch-updates", async move {
        if let Some(address) = groups.directory().address_of(node) {
            groups.refresh_from(&Peer::new(address, node), PERIOD).await;
        }
    });
}

/// In a task of its own, so that it delays no heartbeat. The next round repeats a lost report.
fn send(env: &Env, groups: &GroupClient, report: WatchReport) {
    let (log, groups) = (env.clone(), groups.clone());
    env.spawn("watch-report", async move {
        if let Err(error) = groups.report_watched(report, REPORT_TIMEOUT).await {
            event!(log, Debug, "node", "reporting on watched nodes: {error}");
        }
    });
}

#[cfg(test)]
pub(crate) mod testing {
    use hedgerow_env::{NodeId, StoreId};
    use hedgerow_protocol::{Location, NodeRecord, NodeState, Residence, Roles, StoreRecord};

    /// A node that is up, with the store `10 * id`.
    pub(crate) fn record(id: u64) -> NodeRecord {
        NodeRecord {
            node: NodeId(id),
            name: format!("node{id}"),
            address: format!("node{id}:1"),
            roles: Roles::ALL,
            location: Location::default(),
            stores: vec![StoreRecord {
                store: StoreId(id * 10),
                capacity_bytes: 1 << 40,
                residence: Residence::Hdd,
                system: true,
            }],
            state: NodeState::Up,
            reason: String::new(),
        }
    }
}
