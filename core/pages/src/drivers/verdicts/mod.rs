//! The root leader's verdicts on nodes (`docs/protocol/watching.md`).
//!
//! `ballot` counts the watchers' reports, `stopwatch` measures time across leaders, and `judge`
//! decides. This file is the loop.
//!
//! Does not: send a message to any node.

mod ballot;
mod judge;
mod stopwatch;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hedgerow_env::{Knob, event};
use hedgerow_protocol::{ClusterView, RootCommand, Verdict, VerdictChange};

use super::Drivers;
use crate::root::{query, verdicts};
use crate::service::read_local;
use crate::state::{StateError, View};
use judge::{Judge, Observed};

/// Verdicts in one proposal: well below the limit of a request.
const BATCH_VERDICTS: usize = 256;

/// Reads what the judge needs.
fn observe(state: &dyn View) -> Result<Observed, StateError> {
    let topology = query::topology(state)?;
    Ok(Observed {
        histories: verdicts::histories(state, &topology.nodes)?,
        view: ClusterView {
            topology: Arc::new(topology),
            state: Arc::new(query::cluster_state(state)?),
        },
    })
}

impl Drivers {
    /// Turns the watchers' reports into verdicts.
    pub(super) async fn verdicts(self) {
        let mut judging: Option<(u64, Judge)> = None;
        // With the index that was applied before it was read.
        let mut kept: Option<(u64, Observed)> = None;
        loop {
            self.env.sleep(self.config.round / 2).await;
            let reports = self.service.take_watch_reports();
            let Some((replica, term)) = self.leading_root() else {
                (judging, kept) = (None, None);
                continue;
            };
            let index = replica.applied_index();
            if kept.as_ref().is_none_or(|(known, _)| *known != index) {
                let read = read_local(&replica, |state, _| observe(state)).await;
                let read = read.inspect_err(|why| event!(self.env, Warn, "pages", "root: {why}"));
                kept = read.ok().map(|observed| (index, observed));
            }
            let Some((_, observed)) = &kept else {
                continue;
            };
            let (now, own) = (self.env.now(), self.own_node(&replica));
            judging.take_if(|(known, _)| *known != term);
            let new = || (term, Judge::new(own, self.config.down_after, now));
            let (_, judge) = judging.get_or_insert_with(new);
            for (at, report) in reports {
                judge.hear(at, report);
            }
            for batch in judge
                .judge(now, observed)
                .chunks(Knob::VerdictBatch.of(BATCH_VERDICTS))
            {
                let logged = batch.iter().inspect(|one| self.log(&observed.view, one));
                let commands = logged.map(|one| RootCommand::Judge(Box::new(one.clone())));
                self.propose_root(commands.collect()).await;
            }
        }
    }

    fn log(&self, view: &ClusterView, verdict: &Verdict) {
        let text = match &verdict.change {
            VerdictChange::Elapsed { .. } => return,
            VerdictChange::Up => "is up".to_owned(),
            VerdictChange::Down { silent_ms } => {
                format!("is down: no answer for {} s", silent_ms / 1000)
            }
            VerdictChange::Failed { .. } => {
                "has failed: it was down for `rebuild-after`, so its copies are rebuilt".to_owned()
            }
            VerdictChange::MaintenanceOver => "is no longer in maintenance".to_owned(),
            VerdictChange::Suspect { store, reason } => match (store, reason) {
                (None, Some(reason)) => format!("is suspect: {reason}"),
                (None, None) => "is no longer suspect".to_owned(),
                (Some(store), Some(reason)) => format!("has a suspect store, {store}: {reason}"),
                (Some(store), None) => format!("has a store that is no longer suspect, {store}"),
            },
        };
        let node = verdict.seen.node;
        let name = view.record(node).map_or("", |record| &record.name);
        event!(self.env, Info, "pages", "node {name:?} ({node}) {text}");
    }
}
