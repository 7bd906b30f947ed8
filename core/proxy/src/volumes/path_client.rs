//! [`PathClient`]: reads the portals, and reads and changes a disk's reservations.
//!
//! Invariant: a record is returned only once it is enforced, which the root decides. The calls to
//! other portals only save them the wait for their next list of disks.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, NodeId, VirtualDiskId};
use hedgerow_net::{GroupClient, GroupError, Peer};
use hedgerow_ports::{BlockError, ReservationChange, ReservationRecord};
use hedgerow_protocol::{
    Liveness, NodeReply, NodeRequest, PathAction, PathAnswer, PathCall, PathCommand, PathQuery,
    PathUse, PortalTable, ROOT_GROUP, RefusalKind, RootAnswer, RootCommand, RootOutcome, RootQuery,
    RootRefusal, StoredReservations,
};

/// One request to the root; it is made again until the caller's time is up.
const ROOT_TIMEOUT: Duration = Duration::from_secs(3);
/// A portal that takes longer to fetch and confirm a record is left to its next list.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between looks at whether a record is enforced.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// A client of the root's portals and reservations.
#[derive(Clone)]
pub struct PathClient {
    env: Env,
    groups: GroupClient,
}

pub(crate) fn record_of(stored: StoredReservations) -> ReservationRecord {
    ReservationRecord {
        version: stored.status.version,
        bytes: stored.bytes,
    }
}

impl PathClient {
    /// A client that asks through `groups`.
    #[must_use]
    pub const fn new(env: Env, groups: GroupClient) -> Self {
        Self { env, groups }
    }

    /// The portals.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn portals(&self, timeout: Duration) -> Result<PortalTable, GroupError> {
        self.portals_boxed(timeout).await
    }

    #[inline(never)]
    fn portals_boxed(&self, timeout: Duration) -> BoxFuture<'_, Result<PortalTable, GroupError>> {
        Box::pin(async move {
            let query = RootQuery::Paths(PathQuery::Portals);
            match self.groups.root_query(query, timeout).await? {
                RootAnswer::Paths(PathAnswer::Portals(table)) => Ok(table),
                _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
            }
        })
    }

    /// A disk's newest reservations, enforced or not; `None` if the disk was deleted.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn stored(
        &self,
        disk: VirtualDiskId,
        timeout: Duration,
    ) -> Result<Option<StoredReservations>, GroupError> {
        self.stored_boxed(disk, timeout).await
    }

    #[inline(never)]
    fn stored_boxed(
        &self,
        disk: VirtualDiskId,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<StoredReservations>, GroupError>> {
        Box::pin(async move {
            let query = RootQuery::Paths(PathQuery::Reservations(disk));
            match self.groups.root_query(query, timeout).await? {
                RootAnswer::Paths(PathAnswer::Reservations(stored)) => Ok(stored),
                _ => Err(GroupError::Unexpected { group: ROOT_GROUP }),
            }
        })
    }

    /// Stores `bytes` as the record after `version`, and waits until every holder of the disk
    /// enforces it or is fenced. A repeat with the same `nonce` is idempotent.
    ///
    /// # Errors
    /// [`BlockError::Gone`], [`BlockError::Medium`] for a record that is too large, or
    /// [`BlockError::OutcomeUnknown`] after `timeout`.
    pub async fn change(
        &self,
        (disk, name): (VirtualDiskId, &str),
        (version, nonce): (u64, u64),
        bytes: Bytes,
        timeout: Duration,
    ) -> Result<ReservationChange, BlockError> {
        self.change_boxed((disk, name), (version, nonce), bytes, timeout)
            .await
    }

    #[inline(never)]
    fn change_boxed<'a>(
        &'a self,
        (disk, name): (VirtualDiskId, &'a str),
        (version, nonce): (u64, u64),
        bytes: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<ReservationChange, BlockError>> {
        Box::pin(async move {
            let command = RootCommand::Paths(PathCommand::SetReservations {
                disk,
                version,
                nonce,
                bytes: bytes.clone(),
            });
            let changing = async {
                if !self.propose(&command).await? {
                    return Ok(ReservationChange::Outdated(self.read(disk).await?));
                }
                let version = version + 1;
                if !active(Mutant::ReservationAnsweredEarly) {
                    let stored = self.wait_for(disk, |_| true).await?;
                    self.refresh_portals((disk, name), &stored).await;
                    self.wait_for(disk, |now| now.is_enforced(version)).await?;
                }
                let record = ReservationRecord { version, bytes };
                Ok(ReservationChange::Stored(record))
            };
            let changed = self.env.timeout(timeout, Box::pin(changing)).await;
            changed.unwrap_or(Err(BlockError::OutcomeUnknown))
        })
    }

    /// The disk's reservations, once they are enforced. The caller limits the wait.
    pub(crate) async fn read(&self, disk: VirtualDiskId) -> Result<ReservationRecord, BlockError> {
        let stored = self.wait_for(disk, |_| true).await?;
        let version = stored.status.version;
        if version > 0 && !stored.is_enforced(version) {
            self.wait_for(disk, |now| now.is_enforced(version)).await?;
        }
        Ok(record_of(stored))
    }

    /// False if the record has another version.
    async fn propose(&self, command: &RootCommand) -> Result<bool, BlockError> {
        loop {
            match (self.groups.root_command(command.clone(), ROOT_TIMEOUT)).await {
                Ok(RootOutcome::Refused(RootRefusal::NoSuchDisk { .. })) => {
                    return Err(BlockError::Gone);
                }
                Ok(RootOutcome::Refused(refusal)) => {
                    return match RefusalKind::from(&refusal) {
                        RefusalKind::CHANGED => Ok(false),
                        _ => Err(BlockError::Medium(refusal.to_string())),
                    };
                }
                Ok(_) => return Ok(true),
                Err(_) => self.env.sleep(POLL_PAUSE).await,
            }
        }
    }

    async fn wait_for(
        &self,
        disk: VirtualDiskId,
        is_wanted: impl Fn(&StoredReservations) -> bool,
    ) -> Result<StoredReservations, BlockError> {
        loop {
            match self.stored(disk, ROOT_TIMEOUT).await {
                Ok(None) => return Err(BlockError::Gone),
                Ok(Some(stored)) if is_wanted(&stored) => return Ok(stored),
                Ok(Some(_)) | Err(_) => self.env.sleep(POLL_PAUSE).await,
            }
        }
    }

    /// Includes the portals that only have sessions, so that their hosts see the change at once.
    async fn refresh_portals(&self, disk: (VirtualDiskId, &str), stored: &StoredReservations) {
        let holders = stored.status.lagging.iter();
        let mut nodes = BTreeSet::from_iter(holders.map(|(session, _)| session.node));
        nodes.extend(&stored.nodes_with_clients);
        let refresh = |node| self.call(node, disk, PathAction::Refresh, REFRESH_TIMEOUT);
        join_all(nodes.into_iter().map(refresh)).await;
    }

    /// `None` if `node` is down, or does not answer in time.
    pub(crate) async fn call(
        &self,
        node: NodeId,
        (disk, name): (VirtualDiskId, &str),
        action: PathAction,
        timeout: Duration,
    ) -> Option<PathUse> {
        let cluster = self.groups.directory().view();
        let record = cluster.record(node);
        let record = record.filter(|record| cluster.liveness_of(record) == Liveness::Up)?;
        let (peer, name) = (Peer::new(record.address.clone(), node), name.to_owned());
        let request = NodeRequest::Path(Box::new(PathCall { disk, name, action }));
        match self.groups.node_request(&peer, &request, timeout).await? {
            NodeReply::Path(usage) => Some(usage),
            _ => None,
        }
    }
}
