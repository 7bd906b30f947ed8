//! Holds NBD and NVMe hosts to a disk's SCSI reservations. Such a host is never a registrant.
//!
//! Invariants: a refused request does not attach the disk, which the reservation's holder needs;
//! neither a stale copy of the record nor a RESERVE (6) whose session has ended refuses a request
//! while the root answers.
//! Does not: read a record. The node supplies the iSCSI target's reader.

use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_ports::{Exclusion, ReservationRecord, SessionReservation};
use hedgerow_protocol::{Liveness, PathAction, PathUse};

use super::LIST_TIMEOUT;
use super::access_state::PROBE_TIMEOUT;
use super::reservations::ReservationGate;
use super::volume::Volume;

/// Says what the bytes of a reservation record keep the hosts of other protocols from.
pub type ExclusionReader = fn(&[u8]) -> Exclusion;

impl Volume {
    /// The gate of a host's requests that are refused while the record `excludes` them. `None` if
    /// this node cannot read reservations.
    pub(super) fn exclusion_gate(
        self: &Arc<Self>,
        excludes: fn(&Exclusion) -> bool,
    ) -> Option<Arc<ReservationGate>> {
        self.reservations.reader?;
        let this = Arc::clone(self);
        let guard = move |_: &ReservationRecord| !this.reservations.enforces(excludes);
        Some(Arc::new(ReservationGate {
            volume: Arc::clone(self),
            guard: Arc::new(guard),
            is_scsi: false,
        }))
    }

    /// Brings the copy of the record up to date, and releases a RESERVE (6) that has outlived its
    /// session. A portal that has died or restarted releases it only at its next SCSI command.
    pub(super) async fn review_exclusion(&self) {
        let attached = self.attached();
        if !attached.is_some_and(|disk| self.reservations.is_loaded(&disk)) {
            self.fetch_reservations().await;
        }
        let (version, exclusion) = self.reservations.exclusion();
        if let Some(held) = exclusion.session
            && self.has_session_ended(&held).await
        {
            let _the_next_request_retries = self.change_reservations(version, held.released).await;
        }
    }

    /// Whether each node of the holder's port is down, or says that the holder has no session.
    async fn has_session_ended(&self, held: &SessionReservation) -> bool {
        let client = self.path_client();
        let Ok(table) = client.portals(LIST_TIMEOUT).await else {
            return false;
        };
        let cluster = self.proxy.groups().directory().view();
        let is_down = |node| {
            matches!(
                cluster.node_liveness(node),
                Liveness::Down | Liveness::Failed
            )
        };
        let mut calls = Vec::new();
        for record in &table.records {
            if record.port == held.port && !is_down(record.node) {
                let action = PathAction::HasSession(held.initiator.clone());
                calls.push(client.call(
                    record.node,
                    (self.id(), self.name()),
                    action,
                    PROBE_TIMEOUT,
                ));
            }
        }
        let answers = join_all(calls).await;
        answers.iter().all(|it| *it == Some(PathUse::Unused))
    }
}
