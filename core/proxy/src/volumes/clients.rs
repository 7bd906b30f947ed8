//! [`Clients`]: who uses one disk at this node, and what the root has been told about it.
//!
//! Hosts reconnect by name, so whoever is connected when a disk is deleted is barred from later
//! disks of that name. *Connected* includes three kinds of client that have no session right now
//! but may reconnect: those whose session a failure may have ended, those from before a restart,
//! and those that stopped answering.
//! Pure: time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, NodeId};
use hedgerow_protocol::CLIENTS_MAX;

/// Clients from before a restart count as connected for this long; hosts retry every few seconds.
const RECONNECT_GRACE: Duration = Duration::from_secs(60);
/// A client that stopped answering counts as connected for this long. It may be dead, so not for ever.
const LOST_GRACE: Duration = Duration::from_secs(3_600);
/// Clients that were cut off count as connected until so many lists have shown the disk since. The
/// first may have been requested before they were cut off; the second was not.
const CUT_OFF_LISTS: u32 = 2;

/// The clients of one disk. Names are in lower case.
#[derive(Debug)]
pub(super) struct Clients {
    /// Open sessions, counted by client.
    sessions: BTreeMap<String, usize>,
    cut_off: BTreeSet<String>,
    lists_since_cut_off: u32,
    /// Those from before a restart and the lost ones, and until when each counts.
    expected: BTreeMap<String, Instant>,
    /// The clients of other nodes in the last list.
    elsewhere: Option<BTreeSet<(NodeId, String)>>,
    /// What the root has for this node; none while a report's outcome is unknown.
    reported: Option<Vec<String>>,
}

impl Clients {
    /// `inherited` are the clients that an earlier process of this node has reported.
    pub(super) fn new(inherited: BTreeSet<String>, now: Instant) -> Self {
        Self {
            sessions: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            lists_since_cut_off: 0,
            elsewhere: None,
            reported: Some(inherited.iter().cloned().collect()),
            expected: (inherited.into_iter())
                .map(|client| (client, now + RECONNECT_GRACE))
                .collect(),
        }
    }

    pub(super) fn enter(&mut self, client: &str) {
        self.expected.remove(client);
        *self.sessions.entry(client.to_owned()).or_default() += 1;
    }

    pub(super) fn leave(&mut self, client: &str) {
        let count = self.sessions.get_mut(client);
        let count = count.expect("a client leaves once for each time it entered");
        *count -= 1;
        if *count == 0 {
            self.sessions.remove(client);
        }
    }

    /// A session that `client` has [left](Self::leave) ended against its will.
    pub(super) fn lost(&mut self, client: &str, now: Instant) {
        if self.expected.len() < CLIENTS_MAX {
            self.expected.insert(client.to_owned(), now + LOST_GRACE);
        }
    }

    /// Takes in the clients of other nodes. One that is new there has reconnected, and counts there.
    pub(super) fn seen_elsewhere(&mut self, clients: BTreeSet<(NodeId, String)>) {
        for (_, client) in clients.difference(self.elsewhere.as_ref().unwrap_or(&clients)) {
            self.expected.remove(client);
        }
        self.elsewhere = Some(clients);
    }

    /// These clients cannot reconnect before an operator has seen to them.
    pub(super) fn barred(&mut self, barred: &[String]) {
        self.expected.retain(|client, _| !barred.contains(client));
    }

    /// The clients that have a session.
    pub(super) fn with_sessions(&self) -> impl Iterator<Item = &String> {
        self.sessions.keys()
    }

    /// A command failed in a way that may mean a deletion, and that may end sessions before a list
    /// shows it.
    pub(super) fn cut_off(&mut self) {
        if active(Mutant::CutOffClientForgotten) {
            return;
        }
        self.cut_off.extend(self.sessions.keys().cloned());
        self.lists_since_cut_off = 0;
    }

    /// A list shows the disk.
    pub(super) fn listed(&mut self, now: Instant) {
        self.lists_since_cut_off = self.lists_since_cut_off.saturating_add(1);
        if self.lists_since_cut_off >= CUT_OFF_LISTS {
            self.cut_off.clear();
        }
        self.expected.retain(|_, until| now < *until);
    }

    /// Whether it has no client of any kind, and the root knows that.
    pub(super) fn is_quiet(&self) -> bool {
        self.connected().is_empty() && !self.needs_report()
    }

    /// Whether the root may have other clients than are connected.
    pub(super) fn needs_report(&self) -> bool {
        self.reported != Some(self.connected())
    }

    /// The clients to report, unless the root is known to have exactly these.
    pub(super) fn begin_report(&mut self) -> Option<Vec<String>> {
        if !self.needs_report() {
            return None;
        }
        self.reported = None;
        Some(self.connected())
    }

    /// The root has confirmed the newest report.
    pub(super) fn confirm(&mut self, clients: Vec<String>) {
        self.reported = Some(clients);
    }

    /// The last report, once the disk is deleted: it bars these clients and clears all others. None
    /// when there is nobody to bar or to clear.
    pub(super) fn last_report(&self) -> Option<Vec<String>> {
        let connected = self.connected();
        let root_has_none = self.reported.as_ref().is_some_and(Vec::is_empty);
        (!connected.is_empty() || !root_has_none).then_some(connected)
    }

    /// The clients that have a session, or may reconnect.
    pub(super) fn connected(&self) -> Vec<String> {
        let all = self.sessions.keys().chain(&self.cut_off);
        let all: BTreeSet<&String> = all.chain(self.expected.keys()).collect();
        all.into_iter().take(CLIENTS_MAX).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Option<Vec<String>> {
        Some(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn a_report_is_repeated_until_it_is_confirmed() {
        let mut clients = Clients::new(BTreeSet::new(), Instant::default());
        assert_eq!(clients.begin_report(), None);
        clients.enter("a");
        clients.enter("a");
        clients.leave("a");
        assert_eq!(clients.begin_report(), names(&["a"]));
        // That report may have arrived, so the logout needs one too.
        clients.leave("a");
        assert_eq!(clients.last_report(), names(&[]));
        assert_eq!(clients.begin_report(), names(&[]));
        clients.confirm(Vec::new());
        assert_eq!(clients.begin_report(), None);
        assert_eq!(clients.last_report(), None);
    }

    #[test]
    fn a_client_that_was_cut_off_counts_until_a_later_list_shows_the_disk() {
        let now = Instant::default();
        let mut clients = Clients::new(BTreeSet::new(), now);
        clients.enter("a");
        clients.cut_off();
        clients.leave("a");
        clients.listed(now);
        assert_eq!(clients.last_report(), names(&["a"]));
        clients.listed(now);
        assert_eq!(clients.last_report(), None);
    }

    #[test]
    fn a_lost_client_counts_until_it_logs_in_elsewhere_and_an_older_path_is_no_such_login() {
        let now = Instant::default();
        let at = |nodes: &[u64]| nodes.iter().map(|id| (NodeId(*id), "a".into())).collect();
        let mut clients = Clients::new(BTreeSet::new(), now);
        clients.seen_elsewhere(at(&[2]));
        clients.lost("a", now);
        clients.seen_elsewhere(at(&[2]));
        assert_eq!(clients.last_report(), names(&["a"]));
        clients.seen_elsewhere(at(&[2, 3]));
        assert_eq!(clients.last_report(), None);
    }

    #[test]
    fn clients_from_before_a_restart_count_until_they_log_out_or_stay_away() {
        let start = Instant::default();
        let mut clients = Clients::new(["a".into(), "b".into()].into(), start);
        clients.listed(start + RECONNECT_GRACE / 2);
        assert_eq!(clients.begin_report(), None);
        clients.enter("a");
        clients.leave("a");
        assert_eq!(clients.begin_report(), names(&["b"]));
        clients.listed(start + RECONNECT_GRACE);
        assert_eq!(clients.begin_report(), names(&[]));
    }
}
