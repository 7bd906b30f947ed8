//! The asymmetric access state of a volume's ports.
//!
//! Invariant: a port refuses a request as standby only on the holder's word that the disk is in
//! use there, so a host with a single path waits for a dead or idle holder as at any other gateway.
//! Does not: keep writers apart. Attachments and generations do.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Generation, Instant, NodeId};
use hedgerow_ports::{AccessState, Paths, TargetPort};
use hedgerow_protocol::{DiskEntry, DiskPort, PathAction, PathUse, PortState};

use super::hand_over::HandOvers;
use super::portals::Portals;
use super::volume::Volume;

/// A holder that takes longer to answer may be dead, and requests wait for its lease to end.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a host that has just left the holder gives it to end that session.
const LEAVING_TIME: Duration = Duration::from_secs(1);
/// The pause between probes within that time.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// How long the holder's own word counts for more than a list: as long as a dead one is listed.
const PROBE_LIFETIME: Duration = Duration::from_secs(6);
/// How long a former holder leaves the disk to the port that asked for it.
const YIELD_TIME: Duration = Duration::from_secs(3);

/// What a volume knows of its ports.
#[derive(Default)]
pub(super) struct Ports(Mutex<KnownPorts>);

#[derive(Default)]
struct KnownPorts {
    /// `None` on a node without a portal.
    portals: Option<Arc<Portals>>,
    /// The last entry's generation, its holder, and that holder if it has clients.
    entry: Option<(Generation, Option<NodeId>, Option<NodeId>)>,
    /// The holder and the user in the last list that counted.
    listed: (Option<NodeId>, Option<NodeId>),
    /// The node that was last known to hold the disk alone.
    holder: Option<NodeId>,
    /// The node at which the disk was last known to be in use.
    user: Option<NodeId>,
    /// The user has had its [`LEAVING_TIME`].
    is_confirmed: bool,
    probed_at: Option<Instant>,
    yields_until: Option<Instant>,
    hand_overs: HandOvers,
    paths: Option<Arc<Paths>>,
    /// Worked out with `paths`.
    optimized_port: Option<u16>,
}

impl KnownPorts {
    fn learn(&mut self, holder: Option<NodeId>, user: Option<NodeId>) {
        self.is_confirmed &= self.user == user;
        (self.holder, self.user, self.paths) = (holder, user, None);
    }

    /// A list that says nothing new must not undo what a probe has found. None makes a port active
    /// that still refuses requests after a hand-over.
    fn learn_listed(&mut self, listed: (Option<NodeId>, Option<NodeId>), now: Instant) {
        let is_probed = self.probed_at.is_some_and(|at| now < at + PROBE_LIFETIME);
        let is_yielding = self.yields_until.is_some_and(|until| now < until);
        if !is_yielding && (self.listed != listed || !is_probed) {
            self.listed = listed;
            self.learn(listed.0, listed.1);
        }
    }
}

impl Ports {
    fn state(&self) -> MutexGuard<'_, KnownPorts> {
        self.0.lock().expect("no panic under this lock")
    }

    /// A host has logged in, and may have come from the holder.
    pub(super) fn entered(&self) {
        self.state().is_confirmed = false;
    }

    /// The node at which the disk was last known to be in use.
    pub(super) fn user(&self) -> Option<NodeId> {
        self.state().user
    }

    /// Whether this node still leaves the disk to the others, after a hand-over or a resignation.
    pub(super) fn is_yielding(&self, now: Instant) -> bool {
        self.state().yields_until.is_some_and(|until| now < until)
    }

    pub(super) fn hand_overs<T>(&self, act: impl FnOnce(&mut HandOvers) -> T) -> T {
        act(&mut self.state().hand_overs)
    }

    /// This node leaves the disk to the node `to`.
    pub(super) fn yield_to(&self, to: NodeId, now: Instant) {
        let mut state = self.state();
        state.yields_until = Some(now + YIELD_TIME);
        state.learn(Some(to), Some(to));
        (state.is_confirmed, state.probed_at) = (true, Some(now));
    }

    /// This node holds the disk now.
    pub(super) fn attached(&self, own: NodeId, is_clustered: bool) {
        let holder = (!is_clustered).then_some(own);
        self.state().learn(holder, holder);
    }
}

impl Volume {
    /// Takes in the disk's entry from a list.
    pub(super) fn update_ports(&self, entry: &DiskEntry, portals: Arc<Portals>) {
        let first = entry.record.attachments.first();
        let holder = first.filter(|_| !entry.record.policy.clustered);
        let holder = holder.map(|held| held.session.node);
        let mut state = self.ports.state();
        state.entry = Some((entry.record.generation, holder, entry.holder_with_clients()));
        state.portals = Some(portals);
        drop(state);
        self.confirm_ports();
    }

    /// The list still has that entry. Nodes may have gone down or come back, and a hand-over or a probe
    /// that outweighed it may have lapsed.
    pub(super) fn confirm_ports(&self) {
        let newest = self.generation();
        let mut state = self.ports.state();
        state.paths = None;
        if let Some((_, holder, user)) = state.entry.filter(|entry| entry.0 >= newest) {
            let cluster = self.proxy.groups().directory().view();
            let user = user.filter(|node| !cluster.is_node_down(*node));
            state.learn_listed((holder, user), self.env().now());
        }
    }

    pub(super) fn paths(&self) -> Option<Arc<Paths>> {
        if let Some(paths) = &self.ports.state().paths {
            return Some(Arc::clone(paths));
        }
        let (record, node) = (self.record(), self.node());
        let cluster = self.proxy.groups().directory().view();
        let mut state = self.ports.state();
        let Portals { table, dedicated } = &**state.portals.as_ref()?;
        let mut ports = table.ports_of(&record, state.user, dedicated, &cluster);
        let optimized_port = record.optimized_port(&ports);
        let mut own = ports.remove(ports.iter().position(|one| one.nodes.contains(&node))?);
        // Whatever the cluster thinks of this node, it is answering.
        own.state = match state.user.is_some_and(|user| !own.nodes.contains(&user)) {
            true => PortState::Standby,
            false => PortState::Active,
        };
        let paths = Arc::new(Paths {
            own: target_port(own),
            others: ports.into_iter().map(target_port).collect(),
        });
        (state.paths, state.optimized_port) = (Some(Arc::clone(&paths)), optimized_port);
        Some(paths)
    }

    /// The port to which multipath hosts of a clustered disk are steered.
    pub(super) fn optimized_port(&self) -> Option<u16> {
        self.paths()?;
        self.ports.state().optimized_port
    }

    /// Whether `node` belongs to another port than this node, which has one.
    pub(super) fn is_other_port(&self, node: NodeId) -> bool {
        let state = self.ports.state();
        let port_of = |node| Some(state.portals.as_ref()?.table.of(node)?.0);
        port_of(self.node()).is_some_and(|own| port_of(node) != Some(own))
    }

    pub(super) async fn access_state(&self) -> AccessState {
        if self.is_standby().await {
            return AccessState::Standby;
        }
        if self.attached().is_some() {
            (self.ports).attached(self.node(), self.is_clustered());
        }
        AccessState::Active
    }

    /// Whether this port must refuse requests now.
    pub(super) async fn is_standby(&self) -> bool {
        if self.is_releasing() || self.ports.is_yielding(self.env().now()) {
            return true;
        }
        let holder = self.ports.state().holder;
        match holder {
            Some(holder) if self.attached().is_none() => self.is_in_use_at(holder).await,
            _ => false,
        }
    }

    /// Asks `holder`, if it belongs to another port.
    pub(super) async fn is_in_use_at(&self, holder: NodeId) -> bool {
        if !self.is_other_port(holder) {
            return false;
        }
        let (client, disk) = (self.path_client(), (self.id(), self.name()));
        let left_by = self.env().now() + LEAVING_TIME;
        loop {
            let probe = client.call(holder, disk, PathAction::Probe, PROBE_TIMEOUT);
            let is_in_use = probe.await == Some(PathUse::InUse);
            if self.attached().is_some() {
                return false;
            }
            {
                let mut state = self.ports.state();
                state.learn(Some(holder), is_in_use.then_some(holder));
                state.probed_at = Some(self.env().now());
                state.is_confirmed |= is_in_use && self.env().now() >= left_by;
                if !is_in_use || state.is_confirmed {
                    return is_in_use;
                }
            }
            self.env().sleep(PROBE_PAUSE).await;
        }
    }

    /// Whether this node holds the disk for clients that are still here, or for a hand-over.
    pub(super) fn is_in_use(&self) -> bool {
        let is_held = self.attached().is_some_and(|disk| disk.lease().holds());
        (is_held && !self.clients().is_empty()) || self.is_releasing()
    }

    fn is_releasing(&self) -> bool {
        (self.ports).hand_overs(|it| it.is_releasing(self.env().now()))
    }

    /// Refuses to attach the disk for a port during `pause`.
    pub(super) fn stand_by(&self, pause: Duration) {
        self.ports.state().yields_until = Some(self.env().now() + pause);
    }

    /// The number and the NVMe/TCP address of each port that exports the disk and has one.
    pub(super) fn nvme_ports(&self) -> Vec<(u16, String)> {
        let Some(portals) = self.ports.state().portals.clone() else {
            return Vec::new();
        };
        let Portals { table, dedicated } = &*portals;
        let cluster = self.proxy.groups().directory().view();
        let ports = table.ports_of(&self.record(), None, dedicated, &cluster);
        let with_address = ports.into_iter().filter_map(|port| {
            let mut portals = port.nodes.iter().filter_map(|node| table.of(*node));
            let address = portals.find_map(|(_, portal)| portal.nvme_address())?;
            Some((port.port, address.to_owned()))
        });
        with_address.collect()
    }
}

fn target_port(port: DiskPort) -> TargetPort {
    TargetPort {
        id: port.port,
        group_tag: port.group_tag,
        address: port.address,
        state: match port.state {
            PortState::Active => AccessState::Active,
            PortState::Standby => AccessState::Standby,
            PortState::Unavailable => AccessState::Unavailable,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_from_the_middle_of_a_hand_over_counts_only_after_it() {
        let (start, to) = (Instant::default(), Some(NodeId(2)));
        let mut state = KnownPorts {
            yields_until: Some(start + YIELD_TIME),
            probed_at: Some(start),
            user: to,
            ..KnownPorts::default()
        };
        state.learn_listed((to, None), start);
        assert_eq!(state.user, to);
        state.learn_listed((to, None), start + YIELD_TIME);
        assert_eq!(state.user, None);
    }
}
