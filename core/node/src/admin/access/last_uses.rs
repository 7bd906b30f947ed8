//! Tells the root when tokens and access keys are used.
//!
//! Invariants: no request waits for it; nothing runs while there is nothing to tell.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Instant, WallTime};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, RecordTable, RootCommand, TenancyCommand, UsageCommand,
};

use super::Access;

/// A token or key that stays in use is reported this often by each node.
const PRECISION: Duration = Duration::from_secs(60);
/// The least pause between two reports of one node.
const PAUSE: Duration = Duration::from_secs(1);

/// The uses at this node.
#[derive(Default)]
pub(super) struct LastUses(Mutex<State>);

#[derive(Default)]
struct State {
    /// When the uses of the last minutes were noted, by table and key.
    noted: BTreeMap<RecordTable, BTreeMap<String, Instant>>,
    unsent: BTreeMap<(RecordTable, String), WallTime>,
    is_sending: bool,
}

impl LastUses {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Access {
    /// Notes that the token or key under `key` in `table` has authenticated a request.
    pub(in crate::admin) fn note_use(self: &Arc<Self>, table: RecordTable, key: &str) {
        let (mut state, now) = (self.last_uses.state(), self.env.now());
        let noted = state.noted.entry(table).or_default();
        if noted.get(key).is_some_and(|at| now.since(*at) < PRECISION)
            || self.groups.directory().view().state.feature_level < LEVEL_SAFE_DEFAULTS
        {
            return;
        }
        noted.insert(key.to_owned(), now);
        // The latest, since a use counts only if it is not before the time of creation.
        (state.unsent).insert((table, key.to_owned()), self.env.cluster_time().latest);
        if !std::mem::replace(&mut state.is_sending, true) {
            drop(state);
            self.env.spawn("last-uses", Arc::clone(self).send_uses());
        }
    }

    async fn send_uses(self: Arc<Self>) {
        loop {
            let uses = {
                let (mut state, now) = (self.last_uses.state(), self.env.now());
                for noted in state.noted.values_mut() {
                    noted.retain(|_, at| now.since(*at) < PRECISION);
                }
                state.is_sending = !state.unsent.is_empty();
                std::mem::take(&mut state.unsent)
            };
            if uses.is_empty() {
                return;
            }
            let listed = (uses.iter()).map(|((table, key), time)| (*table, key.clone(), *time));
            let command = TenancyCommand::Usage(UsageCommand::Used(listed.collect()));
            let sent = self.cluster.command(RootCommand::Tenancy(command)).await;
            if sent.is_err() {
                let mut state = self.last_uses.state();
                for (key, time) in uses {
                    state.unsent.entry(key).or_insert(time);
                }
            }
            self.env.sleep(PAUSE).await;
        }
    }
}
