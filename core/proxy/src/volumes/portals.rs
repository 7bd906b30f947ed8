//! Records this node's iSCSI portal in the root, follows the others, and answers their calls.
//!
//! Invariant: a list of disks is applied only once the root knows this portal. So a change of
//! reservations waits for every portal that can hold the disk.

use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_env::{BoxFuture, NodeId, event};
use hedgerow_protocol::{
    DedicatedProxies, DiskChap, DiskEntries, DiskEntry, Extensions, PathAction, PathCall,
    PathCommand, PathUse, Portal, PortalTable, RootCommand, RootOutcome,
};

use super::access::Access;
use super::path_client::PathClient;
use super::{LIST_PERIOD, LIST_TIMEOUT, RegistryState, Volumes};

/// Reservation records that are fetched at once, such as after a restart.
const FETCHES_AT_ONCE: usize = 32;

/// What decides which ports export a disk.
pub(super) struct Portals {
    pub(super) table: Arc<PortalTable>,
    pub(super) dedicated: DedicatedProxies,
}

impl Portals {
    /// Those that export a disk which relies on a node's CHAP.
    pub(super) fn with_chap(&self) -> Self {
        Self {
            table: Arc::new(self.table.with_chap()),
            dedicated: self.dedicated.clone(),
        }
    }
}

impl RegistryState {
    /// A node whose CHAP the disk relies on. The first list of the node `own` may be from before
    /// the root knew its portal.
    pub(super) fn chap_node(
        &self,
        entry: &DiskEntry,
        access: &Access,
        own: NodeId,
    ) -> Option<NodeId> {
        let portal = self.portal.as_ref().filter(|portal| portal.has_chap());
        let is_own = portal.is_some_and(|portal| portal.exports_disk(&entry.record.name))
            && access
                .as_ref()
                .is_ok_and(|(rules, _)| !rules.has_own_login());
        entry.chap_node().or(is_own.then_some(own))
    }
}

impl Volumes {
    /// Declares the node's iSCSI portal, and the disks that it exports (`None` for all). Call it
    /// before [`Volumes::start`].
    pub fn set_portal(&self, address: String, mut exports: Option<Vec<String>>) {
        exports.iter_mut().for_each(|names| names.sort());
        self.state().portal = Some(Portal {
            address,
            exports,
            extensions: Extensions::default(),
        });
    }

    /// Adds the address of the node's NVMe/TCP gateway to its portal. Call it after
    /// [`Volumes::set_portal`] and before [`Volumes::start`].
    pub fn set_nvme_address(&self, address: &str) {
        if let Some(portal) = &mut self.state().portal {
            portal.set_nvme_address(address);
        }
    }

    /// Has the portal demand this CHAP account for the disks that have no login of their own. Call
    /// it after [`Volumes::set_portal`] and before [`Volumes::start`].
    pub fn set_chap(&self, account: DiskChap) {
        let mut state = self.state();
        state.portal.iter_mut().for_each(Portal::set_has_chap);
        state.chap = Some(account);
    }

    /// Tells the root, in the background, that a portal which this node once had is gone.
    pub fn withdraw_portal(&self) {
        let this = self.clone();
        self.env().spawn("portal-withdraw", async move {
            while !this.state().stopped && this.record_portal(None).await.is_none() {
                this.env().sleep(LIST_PERIOD).await;
            }
        });
    }

    /// Answers another portal.
    pub async fn answer(&self, call: PathCall) -> PathUse {
        self.answer_boxed(call).await
    }

    #[inline(never)]
    fn answer_boxed(&self, call: PathCall) -> BoxFuture<'_, PathUse> {
        Box::pin(async move {
            let volume = self.find(&call.name);
            let Some(volume) = volume.filter(|volume| volume.id() == call.disk) else {
                return PathUse::Unused;
            };
            match call.action {
                PathAction::Probe => {}
                PathAction::LastAttachment => return volume.holders.last_attachment(),
                PathAction::Refresh => volume.enforce_reservations().await,
                PathAction::HandOver { to, clients } => volume.hand_over(to, &clients).await,
                PathAction::Offer => {
                    if let Some(idle) = volume.offer().await {
                        return PathUse::Idle(idle);
                    }
                }
                PathAction::Yield(offer) => volume.yield_disk(&offer).await,
                PathAction::HasSession(client) if volume.clients().contains(&client) => {
                    return PathUse::InUse;
                }
                PathAction::HasSession(_) => return PathUse::Unused,
            }
            match volume.is_in_use() {
                true => PathUse::InUse,
                false => PathUse::Unused,
            }
        })
    }

    /// Brings the portals up to date with `listed`; false if the root did not answer.
    pub(super) async fn follow_portals(&self, listed: &DiskEntries) -> bool {
        let (portal, known) = {
            let state = self.state();
            (state.portal.clone(), state.portals.clone())
        };
        if portal.is_none() {
            return true;
        }
        let known = known.map(|known| Arc::clone(&known.table));
        let table = match known.filter(|table| table.revision >= listed.portals_revision()) {
            Some(table) => table,
            None => match self.record_portal(portal).await {
                Some(table) => Arc::new(table),
                None => return false,
            },
        };
        let dedicated = listed.dedicated_proxies().unwrap_or_default();
        self.state().portals = Some(Arc::new(Portals { table, dedicated }));
        true
    }

    /// The portals, once the root has this node's or has refused it.
    async fn record_portal(&self, portal: Option<Portal>) -> Option<PortalTable> {
        let (groups, node) = (self.0.proxy.groups(), self.0.reporter.session.node);
        let client = PathClient::new(self.env().clone(), groups.clone());
        let table = client.portals(LIST_TIMEOUT).await.ok()?;
        if table.of(node).map(|(_, recorded)| recorded) == portal.as_ref() {
            return Some(table);
        }
        let command = RootCommand::Paths(PathCommand::SetPortal { node, portal });
        let outcome = groups.root_command(command, LIST_TIMEOUT).await.ok()?;
        if let RootOutcome::Refused(refusal) = outcome {
            event!(self.env(), Warn, "volumes", "portal refused: {refusal}");
        }
        client.portals(LIST_TIMEOUT).await.ok()
    }

    /// Fetches the reservations that the last list shows to have changed. Those that this node has
    /// to confirm are enforced in the background, since that waits for writes.
    pub(super) async fn follow_reservations(&self) {
        let mut volumes = self.active();
        for volume in &volumes {
            volume.enforce_if_lagging();
        }
        volumes.retain(|volume| volume.has_stale_reservations());
        for some in volumes.chunks(FETCHES_AT_ONCE) {
            let fetched = join_all(some.iter().map(|volume| volume.fetch_reservations())).await;
            if fetched.iter().any(Option::is_none) {
                return;
            }
        }
    }
}
