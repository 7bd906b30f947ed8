//! Reports this node's stores to the root: which it has, whether each has stopped, and how full it is.
//!
//! Invariant: a report is sent only while the recorded state differs from the stores, and usage
//! must differ by a step, so an idle node adds nothing to the root's log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::Store;
use hedgerow_env::{Env, Instant, NodeId, StoreId, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    ClusterState, NodeRecord, REASON_BYTES_MAX, RootCommand, StoreCondition, StoreRecord,
    StoresReport,
};

use crate::stores::Stores;

/// Between two looks at the stores.
const PERIOD: Duration = Duration::from_secs(1);
/// Usage is reported once it has moved by so many points: each report is sent on to every node.
const STEP_PERCENT: u8 = 3;
/// A store counts as full until it has had room for this long.
const FULL_HOLD: Duration = Duration::from_secs(5);
/// A report is not repeated sooner, since its effect takes a moment to reach this node.
const REPEAT_PAUSE: Duration = Duration::from_secs(5);
/// The same of a change of the pools.
const JOIN_PAUSE: Duration = Duration::from_secs(2);
/// One attempt to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Decides when to report.
#[derive(Default)]
struct Reporter {
    /// When each store was last seen full.
    full_at: BTreeMap<StoreId, Instant>,
    /// The last report that the root accepted, and when.
    accepted: Option<(Instant, Vec<StoreCondition>)>,
}

impl Reporter {
    /// What to report of `stores`, if anything.
    fn look(
        &mut self,
        now: Instant,
        (own, state): (NodeId, &ClusterState),
        mut stores: Vec<StoreCondition>,
    ) -> Option<Vec<StoreCondition>> {
        self.full_at.retain(|_, at| now.since(*at) < FULL_HOLD);
        for store in &mut stores {
            if store.used_percent == 100 {
                self.full_at.insert(store.store, now);
            } else if self.full_at.contains_key(&store.store) {
                store.used_percent = 100;
            }
        }
        let is_recorded = |store: &StoreCondition| {
            let row = state.store(store.store).filter(|row| row.node == own);
            row.is_some_and(|row| is_close(store, row.failure.as_ref(), row.used_percent))
        };
        let is_repeat = self.accepted.as_ref().is_some_and(|(at, sent)| {
            let mut pairs = stores.iter().zip(sent);
            now.since(*at) < REPEAT_PAUSE
                && stores
                    .iter()
                    .map(|it| it.store)
                    .eq(sent.iter().map(|it| it.store))
                && pairs
                    .all(|(store, sent)| is_close(store, sent.failure.as_ref(), sent.used_percent))
        });
        (!is_repeat && !stores.iter().all(is_recorded)).then_some(stores)
    }
}

fn is_close(store: &StoreCondition, failure: Option<&String>, used_percent: u8) -> bool {
    store.failure.as_ref() == failure
        && (store.used_percent == 100) == (used_percent == 100)
        && store.used_percent.abs_diff(used_percent) < STEP_PERCENT
}

/// `None` once the store was closed, which is no failure.
fn condition(store: &Store) -> Option<StoreCondition> {
    let failure = match store.journal().is_stopped() {
        Some(stopped) if stopped.is_clean => return None,
        Some(stopped) => {
            let end = stopped.reason.floor_char_boundary(REASON_BYTES_MAX);
            Some(stopped.reason[..end].to_owned())
        }
        None => None,
    };
    Some(StoreCondition {
        store: store.id(),
        used_percent: store.space().used_percent(),
        failure,
    })
}

/// Reports the stores of this node, which joined with the record `own`, until they are closed.
pub(crate) async fn keep_reported(
    env: Env,
    groups: GroupClient,
    stores: Arc<Stores>,
    own: NodeRecord,
) {
    let (mut reporter, mut joined, mut noted_level) = (Reporter::default(), env.now(), 0);
    for sequence in 1.. {
        env.sleep(PERIOD).await;
        let view = groups.directory().view();
        let (mut listed, mut records) = (stores.all(), stores.records(own.roles));
        listed.retain(|store| records.iter().any(|one| one.store == store.id()));
        let Some(found) = listed.iter().map(condition).collect::<Option<Vec<_>>>() else {
            match stores.system().journal().is_stopped() {
                Some(_) => return,
                None => continue,
            }
        };
        // A join would take the failure off a store that has stopped.
        let works = |record: &StoreRecord| {
            let mut stopped = found.iter().filter(|one| one.failure.is_some());
            record.system || stopped.all(|one| one.store != record.store)
        };
        records.retain(works);
        let known = view.record(own.node).map(|record| &record.stores);
        if known.is_some_and(|known| known.iter().filter(|it| works(it)).ne(&records))
            && env.now().since(joined) >= JOIN_PAUSE
        {
            let mut record = own.clone();
            record.stores = records;
            let start = stores.system().session();
            let command = RootCommand::JoinAtStart { record, start };
            if let Err(error) = groups.root_command(command, REPORT_TIMEOUT).await {
                event!(env, Debug, "node", "reporting the pools: {error}");
            }
            joined = env.now();
            continue;
        }
        let state = view.state;
        if noted_level < state.feature_level {
            noted_level = stores.note_level(state.feature_level).await;
        }
        if noted_level >= hedgerow_protocol::LEVEL_SAFE_DEFAULTS {
            stores.use_streams();
        }
        for store in &listed {
            // A suspect store gets few writes, and only a write shows whether it is still slow.
            let row = state.store(store.id());
            if row.is_some_and(|row| row.suspect.is_some()) {
                store.journal().measure();
            }
        }
        drop(listed);
        let mut found = found;
        // The root ignores the others.
        found.retain(|one| view.topology.node_of(one.store).is_some());
        let Some(found) = reporter.look(env.now(), (own.node, &state), found) else {
            continue;
        };
        let command = RootCommand::ReportStores(StoresReport {
            node: own.node,
            start: stores.system().session(),
            sequence,
            stores: found.clone(),
        });
        match groups.root_command(command, REPORT_TIMEOUT).await {
            Ok(_) => reporter.accepted = Some((env.now(), found)),
            Err(error) => event!(env, Debug, "node", "reporting the stores: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::StoreStatus;

    use super::*;

    #[test]
    fn usage_is_reported_in_steps_and_failure_and_fullness_at_once() {
        let (mut reporter, mut state) = (Reporter::default(), ClusterState::default());
        let mut look = |second: u64, used_percent, failure: Option<&str>| {
            let (store, node) = (StoreId(10), NodeId(1));
            let found = vec![StoreCondition {
                store,
                failure: failure.map(String::from),
                used_percent,
            }];
            let now = Instant::from_nanoseconds(second * 1_000_000_000);
            let sent = reporter.look(now, (node, &state), found)?;
            state.stores = vec![StoreStatus {
                store,
                node,
                failure: sent[0].failure.clone(),
                used_percent: sent[0].used_percent,
                ..StoreStatus::default()
            }];
            reporter.accepted = Some((now, sent));
            Some(state.stores[0].used_percent)
        };
        assert_eq!(look(0, 0, None), Some(0));
        assert_eq!(look(10, 2, None), None);
        assert_eq!(look(11, 98, None), Some(98));
        assert_eq!(look(12, 100, None), Some(100));
        assert_eq!(look(13, 99, None), None);
        assert_eq!(look(17, 99, None), Some(99));
        assert_eq!(look(30, 97, None), None);
        assert_eq!(look(31, 99, Some("I/O error")), Some(99));
        assert_eq!(look(90, 99, Some("I/O error")), None);
    }
}
