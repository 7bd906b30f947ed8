//! Stamps new entries of the trash and purges expired ones, on the node that leads the root.
//!
//! Invariants: an entry ages from the latest that the time can be, and expires by the earliest;
//! every purge is in the audit log before it is proposed; nothing is sent while no deleted disk is
//! kept, or while the cluster is held after a recovery.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::{BoxFuture, event};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, RefusalKind, TrashCommand, TrashEntry, TrashFilter, TrashQuery,
};

use super::Trash;
use super::pressure::{self, Pressure};
use crate::control::{AdminError, RootReplica};

/// An entry is stamped and purged this late at most.
const PERIOD: Duration = Duration::from_secs(1);
/// Purges under way at once; they share entries of the root's log.
const PURGES_AT_ONCE: usize = 16;

impl Trash {
    /// Empties the trash for as long as the node runs.
    pub(crate) fn keep_emptied(self: Arc<Self>, root: RootReplica) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            join(self.keep_expiring(&root), self.keep_making_room(&root)).await;
        })
    }

    fn is_on_duty(&self, root: &RootReplica) -> bool {
        let state = self.groups.directory().view().state;
        state.feature_level >= LEVEL_SAFE_DEFAULTS
            && state.has_retained()
            && !state.settings.settings.is_held()
            && root().is_some_and(|replica| replica.leadership().is_leader)
    }

    fn log_failure(&self, result: Result<(), AdminError>) {
        if let Err(error) = result {
            let cause = error.text();
            event!(self.env, Debug, "trash", "not emptied this time: {cause}");
        }
    }

    async fn keep_expiring(&self, root: &RootReplica) {
        loop {
            self.env.sleep(PERIOD).await;
            if self.is_on_duty(root) {
                self.log_failure(Box::pin(self.expire()).await);
            }
        }
    }

    async fn keep_making_room(&self, root: &RootReplica) {
        let mut pressure = Pressure::default();
        loop {
            self.env.sleep(pressure::PERIOD).await;
            match self.is_on_duty(root) {
                true => self.log_failure(Box::pin(self.make_room(&mut pressure)).await),
                false => pressure = Pressure::default(),
            }
        }
    }

    async fn expire(&self) -> Result<(), AdminError> {
        let query = TrashQuery {
            filter: TrashFilter::Due(self.env.cluster_time().earliest),
            ..TrashQuery::default()
        };
        let due = self.lookup.trash_page(query).await?.entries.into_iter();
        let (expired, new): (Vec<_>, Vec<_>) = due.partition(|it| it.record.deleted.is_some());
        if !new.is_empty() {
            let ids = new.iter().map(|entry| entry.record.id).collect();
            let now = self.env.cluster_time().latest;
            self.propose(TrashCommand::Stamp(ids, now)).await?;
        }
        self.purge_all(&expired, None).await
    }

    /// Purges `entries` in the cluster's own name. `why_early` is set unless they have expired.
    pub(super) async fn purge_all(
        &self,
        entries: &[TrashEntry],
        why_early: Option<&str>,
    ) -> Result<(), AdminError> {
        for some in entries.chunks(PURGES_AT_ONCE) {
            let purges = some.iter().map(|it| self.purge_audited(it, why_early));
            let results = join_all(Vec::from_iter(purges)).await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    async fn purge_audited(
        &self,
        entry: &TrashEntry,
        why_early: Option<&str>,
    ) -> Result<(), AdminError> {
        let audit = self.access.audit_purge_intent(entry, why_early).await?;
        let purged = self.purge(entry.record.id).await;
        self.access.audit_override_outcome(audit, &purged).await;
        if let (Ok(()), Some(reason)) = (&purged, why_early) {
            let name = &entry.name;
            event!(self.env, Warn, "trash", "purged {name} early: {reason}");
        }
        match purged {
            // It was undeleted meanwhile.
            Err(AdminError::Refused(RefusalKind::CHANGED, _)) => Ok(()),
            purged => purged,
        }
    }
}
