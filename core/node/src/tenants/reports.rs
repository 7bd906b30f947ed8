//! [`UsageReports`]: tells the root what this node has served of each tenant.
//!
//! A report is due even without traffic, so that the root can tell an idle node from a dead one.
//! Invariants: an orderly stop loses nothing; the root hears of every process that has served, so it
//! can name its gap. For both, the superblock keeps reports for the next process to send.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::{Env, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, RootCommand, RootOutcome, TenancyCommand, USAGE_REPORT_PERIOD,
    UnsentUsage, UsageCommand, decode, encode,
};
use hedgerow_proxy::Tenants;

use super::outbox::Outbox;
use crate::stores::Stores;

/// The superblock's value that holds [`UnsentUsage`].
const UNSENT_KEY: &[u8] = b"usage.unsent";
/// Leaves room for the superblock's other values. It holds the reports on some 1,800 busy tenants.
const UNSENT_BYTES_MAX: usize = 96 << 10;
/// For one attempt.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// After an attempt that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the last report may hold up a stop.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct UsageReports {
    env: Env,
    groups: GroupClient,
    stores: Arc<Stores>,
    tenants: Tenants,
    outbox: Mutex<Outbox>,
    is_stopping: AtomicBool,
}

impl UsageReports {
    /// Reports for as long as the node runs, once that serves a tenant.
    pub(crate) fn start(
        env: &Env,
        groups: &GroupClient,
        stores: &Arc<Stores>,
        tenants: Tenants,
    ) -> Arc<Self> {
        let inherited = stores.value(UNSENT_KEY).and_then(|it| decode(&it).ok());
        let process = env.random("usage-process").bits();
        let this = Arc::new(Self {
            env: env.clone(),
            groups: groups.clone(),
            stores: Arc::clone(stores),
            tenants,
            outbox: Outbox::new(stores.node, process, inherited.unwrap_or_default()).into(),
            is_stopping: AtomicBool::new(false),
        });
        env.spawn("usage-reports", Arc::clone(&this).run());
        this
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().expect("no panic under this lock")
    }

    /// The outbox with all that has been counted; `None` once the last report is sealed.
    fn collected(&self) -> Option<MutexGuard<'_, Outbox>> {
        let mut outbox = self.outbox();
        let counted = self.tenants.take_amounts();
        let level = self.groups.directory().view().state.feature_level;
        // Nothing is counted before the upgrade.
        if level < LEVEL_SAFE_DEFAULTS || self.is_stopping.load(Ordering::SeqCst) {
            return None;
        }
        outbox.add(counted, self.env.cluster_time().estimate);
        Some(outbox)
    }

    async fn run(self: Arc<Self>) {
        if self.stores.value(UNSENT_KEY).is_some() {
            let (delivered, serving) = (pin!(self.deliver()), pin!(self.tenants.until_serving()));
            if matches!(select(delivered, serving).await, Either::Left(_)) {
                self.forget().await;
            }
        }
        self.tenants.until_serving().await;
        let mut is_known = false;
        while !self.is_stopping.load(Ordering::SeqCst) {
            let next = self.env.now() + USAGE_REPORT_PERIOD;
            let is_sealed = self.collected().map(|mut it| it.seal(false)).is_some();
            if is_sealed && !std::mem::replace(&mut is_known, true) {
                self.keep().await;
            }
            self.deliver().await;
            self.forget().await;
            self.env.sleep_until(next).await;
        }
    }

    /// Keeps the unanswered reports for the node's next process. False if that fails.
    async fn keep(&self) -> bool {
        let unsent: UnsentUsage = self.outbox().unsent();
        let (value, system) = (encode(&unsent).to_vec(), self.stores.system());
        let superblock = system.superblock();
        value.len() <= UNSENT_BYTES_MAX
            && (superblock.update(|it| drop(it.values.insert(UNSENT_KEY.to_vec(), value))))
                .await
                .is_ok()
    }

    /// Forgets the kept reports, which have been delivered unless the node is stopping.
    async fn forget(&self) {
        if !self.is_stopping.load(Ordering::SeqCst) && self.stores.value(UNSENT_KEY).is_some() {
            // If they stay, the root ignores what is sent again.
            let _forgotten_or_kept = self.stores.forget_value(UNSENT_KEY).await;
        }
    }

    /// Sends the sealed reports until the root has them, or the node stops.
    async fn deliver(&self) {
        while !self.is_stopping.load(Ordering::SeqCst) && !self.send().await {
            self.env.sleep(RETRY_PAUSE).await;
            // What is served meanwhile belongs to its own day.
            drop(self.collected());
        }
    }

    /// False if a report stays unanswered.
    async fn send(&self) -> bool {
        loop {
            let Some(report) = self.outbox().next().cloned() else {
                return true;
            };
            let command = TenancyCommand::Usage(UsageCommand::Report(Box::new(report.clone())));
            let sending = (self.groups).root_command(RootCommand::Tenancy(command), SEND_TIMEOUT);
            if !matches!(sending.await, Ok(RootOutcome::Done)) {
                return false;
            }
            // During a stop, two tasks may send the same report.
            let mut outbox = self.outbox();
            if outbox.next() == Some(&report) {
                outbox.answered();
            }
        }
    }

    /// Sends or keeps the last report. Call it once no gateway serves any more.
    pub(crate) async fn finish(&self) {
        if let Some(mut outbox) = self.collected() {
            self.is_stopping.store(true, Ordering::SeqCst);
            outbox.seal(true);
        }
        let is_sent = self.env.timeout(LAST_TIMEOUT, self.send()).await == Ok(true);
        if !is_sent && !self.keep().await {
            let text = "the last report was neither sent nor kept: tenants' usage will show a gap";
            event!(self.env, Warn, "usage", "{text}");
        }
    }
}
