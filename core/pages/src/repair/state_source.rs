//! Serves a running replica's state to a peer whose own is damaged. This needs no leader.
//!
//! Invariants: only committed changes leave: the applied state, and entries that precede an entry which the
//! asker has applied; a view that nobody reads is closed, since its file reuses no page meanwhile.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, Instant, Knob};
use hedgerow_net::{Refusal, RefusalCode};
use hedgerow_protocol::MemberId;

use super::supervisor::Supervisor;
use crate::log::machine::meta_of;
use crate::log::storage::READ_BYTES_MAX;
use crate::raft_types::{FetchStep, StateFetch, StateFetched};
use crate::store::chunks::pairs_after;
use crate::store::state_store::{StateStore, StateView};

/// An asker writes each chunk before it asks for the next, which takes far less than this.
const VIEW_IDLE_MAX: Duration = Duration::from_secs(30);

type Views = BTreeMap<(GroupId, MemberId), (Arc<StateView>, Instant)>;

/// The view that each asker reads, and when it did so last.
#[derive(Default)]
pub(crate) struct OpenViews(Mutex<Views>);

impl OpenViews {
    pub(crate) fn all(&self) -> MutexGuard<'_, Views> {
        self.0.lock().expect("no panic under this lock")
    }
}

fn unreadable(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalCode::Damaged, error.to_string())
}

impl Supervisor {
    pub(crate) fn close_idle_views(&self) {
        let now = self.env.now();
        (self.views.all()).retain(|_, (_, used)| now.since(*used) < VIEW_IDLE_MAX);
    }

    pub(super) async fn serve_state(&self, request: StateFetch) -> Result<StateFetched, Refusal> {
        let (group, asker) = (request.group, (request.group, request.from));
        let absent =
            |what| Refusal::new(RefusalCode::NotHere, format!("no {what} of {group} here"));
        let replica = self
            .host
            .running(group)
            .filter(|it| !it.state.store.is_damaged());
        let replica = replica.ok_or_else(|| absent("running replica"))?;
        let (state, log) = (replica.state.clone(), Arc::clone(&replica.log));
        drop(replica);
        // The asker has applied its purge mark, so a log with that entry is committed up to it.
        let reaches = |purged| {
            let has_entry = log.core().find(purged).is_some();
            let has_applied = state.store.applied().log_id >= Some(purged);
            has_entry || has_applied || active(Mutant::StaleStateTaken)
        };
        match request.step {
            FetchStep::Open { purged } | FetchStep::Probe { purged } if !reaches(purged) => {
                Ok(StateFetched::Behind)
            }
            FetchStep::Probe { .. } => match state.store.health().corrupt.load(Ordering::Relaxed) {
                true => Err(absent("intact state")),
                false => Ok(StateFetched::Intact),
            },
            FetchStep::Open { .. } => {
                let view = Arc::new(state.blocking(StateStore::view).await.map_err(unreadable)?);
                let meta = Box::new(meta_of(&view.applied));
                self.views.all().insert(asker, (view, self.env.now()));
                let vote = log.core().vote();
                Ok(StateFetched::Opened(meta, vote))
            }
            FetchStep::Rows { snapshot, after } => {
                let view = self.views.all().get_mut(&asker).map(|(view, used)| {
                    *used = self.env.now();
                    Arc::clone(view)
                });
                let view = view.filter(|view| view.applied.log_id == Some(snapshot));
                let view = view.ok_or_else(|| absent("such view"))?;
                let read = move || pairs_after(&view.reading, after);
                let pairs = self.env.blocking("pages-snapshot", read).await;
                if !pairs.as_ref().is_ok_and(|pairs| !pairs.is_empty()) {
                    self.views.all().remove(&asker);
                }
                pairs.map(StateFetched::Rows).map_err(unreadable)
            }
            FetchStep::Entries { from, to } => {
                let entries = log.entries(from, to, Knob::LogReadBytes.of(READ_BYTES_MAX));
                entries.await.map(StateFetched::Entries).map_err(unreadable)
            }
        }
    }
}
