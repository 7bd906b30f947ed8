//! Tells the root which clients use which disk at this node.
//!
//! A live disk is reported in the background whenever its clients change. A deleted disk gets one
//! last report, which is retried until the root confirms it.
//! Invariants: until a list includes the effect of that last report, this node bars its clients by
//! itself; a node that stops does not report its clients as gone, since they will reconnect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{VirtualDiskId, event};
use hedgerow_protocol::{ClientReport, Extensions, ProxySession, RootCommand, RootOutcome};
use tokio::sync::Notify;

use super::volume::Volume;
use super::{LIST_GAP, LIST_PERIOD, Volumes};

/// A report that takes longer is sent again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Reports under way at once; they share entries of the root's log.
const REPORTS_AT_ONCE: usize = 32;

/// Numbers the reports of this process.
pub(super) struct Reporter {
    /// The proxy's first session. It is kept when the lease ends, because the root orders only the
    /// reports of one session.
    pub(super) session: ProxySession,
    sequence: AtomicU64,
    /// The clients of some disk have changed.
    pub(super) changed: Notify,
}

impl Reporter {
    pub(super) fn new(session: ProxySession) -> Self {
        Self {
            session,
            sequence: AtomicU64::new(0),
            changed: Notify::new(),
        }
    }

    /// The next report. Call it under the lock that guards `clients`, so that a later state of a
    /// disk has a higher number.
    pub(super) fn next(
        &self,
        disk: VirtualDiskId,
        name: &str,
        clients: Vec<String>,
    ) -> ClientReport {
        ClientReport {
            disk,
            name: name.to_owned(),
            session: self.session,
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
            clients,
            extensions: Extensions::default(),
        }
    }
}

/// The last report of a deleted disk.
pub(super) struct LastReport {
    pub(super) report: ClientReport,
    /// The root has it, so the next list includes its effect.
    pub(super) is_confirmed: bool,
}

impl Volumes {
    /// Reports the clients of live disks until the registry stops.
    pub(super) async fn report_clients(self) {
        loop {
            let changed = self.0.reporter.changed.notified();
            let _changed_or_due = self.env().timeout(LIST_PERIOD, changed).await;
            if self.state().stopped {
                return;
            }
            let mut due = self.active();
            due.retain(|volume| volume.needs_report());
            for some in due.chunks(REPORTS_AT_ONCE) {
                join_all(some.iter().map(|volume| self.report(volume))).await;
            }
            self.env().sleep(LIST_GAP).await;
        }
    }

    async fn report(&self, volume: &Arc<Volume>) {
        if self.state().stopped {
            return;
        }
        if let Some(report) = volume.begin_report()
            && self.send(&report).await
        {
            volume.confirm_report(report.clients);
        }
    }

    /// Sends last reports that are not confirmed yet; true when the root has confirmed any.
    pub(super) async fn send_last_reports(&self) -> bool {
        let due: Vec<ClientReport> = {
            let state = self.state();
            let due = state
                .last_reports
                .values()
                .filter(|last| !last.is_confirmed);
            due.take(REPORTS_AT_ONCE)
                .map(|last| last.report.clone())
                .collect()
        };
        let sent = join_all(due.iter().map(|report| self.send(report))).await;
        let mut state = self.state();
        for (report, is_confirmed) in due.iter().zip(&sent) {
            if let Some(last) = state.last_reports.get_mut(&report.disk) {
                last.is_confirmed = *is_confirmed;
            }
        }
        sent.contains(&true)
    }

    /// Whether `client` was connected here to a deleted disk called `name`, and the list may not
    /// show that yet.
    pub(super) fn bars_locally(&self, name: &str, client: &str) -> bool {
        let state = self.state();
        let mut reports = state.last_reports.values().map(|last| &last.report);
        reports.any(|report| report.name == name && report.clients.iter().any(|c| c == client))
    }

    /// False when the report has to be sent again.
    async fn send(&self, report: &ClientReport) -> bool {
        let command = RootCommand::ReportClients(report.clone());
        let groups = self.0.proxy.groups();
        let outcome = groups.root_command(command, REPORT_TIMEOUT).await;
        if let Ok(RootOutcome::Refused(refusal)) = &outcome {
            let (env, name) = (self.env(), &report.name);
            event!(
                env,
                Warn,
                "volumes",
                "{name}: client report refused: {refusal}"
            );
        }
        outcome.is_ok()
    }
}
