//! The times and sizes of Raft, each with its reason.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use openraft::{Config, SnapshotPolicy};

/// How a node's replicas time their elections and bound their logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftTiming {
    /// A leader says that it lives this often. A node has many groups, most of them idle, and each
    /// costs these messages.
    pub heartbeat: Duration,
    /// A follower that hears nothing for a random time between these two stands for election.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
    /// For one message with entries; a lost one is sent again after it.
    pub append: Duration,
    /// A snapshot (a durable commit of the state) after this many entries.
    pub snapshot_entries: u64,
    /// Entries kept behind a snapshot for followers that are a little late: a full snapshot costs
    /// them far more.
    pub kept_entries: u64,
    /// Entries in one message at most; bytes bound it, too.
    pub append_entries_max: u64,
    /// Bytes of the newest entries that each log keeps in memory.
    pub log_cache_bytes: usize,
    /// Most bytes of blocks that a state keeps in memory; the node's memory may allow fewer.
    pub state_cache_bytes: usize,
    /// Every row of a state that has no more bytes than this stays in memory.
    pub state_rows_bytes: usize,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(1000),
            election_max: Duration::from_millis(2000),
            append: Duration::from_millis(500),
            snapshot_entries: 4096,
            kept_entries: 512,
            append_entries_max: 256,
            log_cache_bytes: 2 << 20,
            state_cache_bytes: usize::MAX,
            state_rows_bytes: 4 << 20,
        }
    }
}

impl RaftTiming {
    /// A node's replicas look at their clocks at moments so far apart, all at once: otherwise each wakes the
    /// process by itself, many times a second for every group. Elections are told apart by more than that,
    /// and each node counts from a zero of its own.
    pub(crate) fn looks(&self) -> Duration {
        self.heartbeat / 2
    }

    /// openraft's form of it, or what is wrong with it.
    pub(crate) fn config(&self, name: String) -> Result<Config, String> {
        let config = Config {
            cluster_name: name,
            // Due a little before a look, and not a little after it: that would take half as long again.
            heartbeat_interval: milliseconds(self.heartbeat * 15 / 16),
            // A follower that acknowledged entries just now has heard that its leader lives.
            heartbeat_min_interval: Some(milliseconds(self.heartbeat / 2)),
            election_timeout_min: milliseconds(self.election_min),
            election_timeout_max: milliseconds(self.election_max),
            max_payload_entries: self.append_entries_max,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.kept_entries,
            // Each purge is a journal record: in batches.
            purge_batch_size: (self.kept_entries / 4).max(1),
            // A follower gets entries as long as they exist: a snapshot is for those who need it.
            replication_lag_threshold: u64::MAX / 2,
            // A burst of proposals waits in the callers instead.
            api_channel_size: Some(4096),
            // A follower takes entries and heartbeats for minutes while its state is compacted.
            state_machine_channel_size: Some(1 << 16),
            // A leader that restarts must be elected again: its state may be older than its log.
            enable_leader_restore: Some(false),
            // A replica that cannot win must not depose a leader that works.
            enable_pre_vote: Some(true),
            // A follower whose disk lost the very last that it confirmed, of which nothing tells any more, is sent
            // it again; it would be refused what follows for as long as this leader leads.
            allow_log_reversion: Some(!active(Mutant::ReversionRefused)),
            backoff: Some("50ms 100ms 200ms ...1s".to_owned()),
            ..Config::default()
        };
        config.validate().map_err(|error| error.to_string())
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many may be lost before an election rests on it (docs/operations/configuration.md).
    #[test]
    fn a_heartbeat_is_left_out_only_within_half_an_interval_of_other_traffic() {
        let timing = RaftTiming::default();
        let config = timing.config("g1".to_owned()).unwrap();
        let within = Duration::from_millis(config.heartbeat_min_interval.unwrap());
        assert!(within <= timing.heartbeat / 2, "{within:?}");
    }

    /// openraft sends a heartbeat at the first look at or after it is due, counted from the look before.
    #[test]
    fn a_heartbeat_is_due_between_the_first_look_and_the_second() {
        for heartbeat_ms in [50, 120, 250, 333, 400, 800, 5_000] {
            let heartbeat = Duration::from_millis(heartbeat_ms);
            let timing = RaftTiming {
                heartbeat,
                election_min: heartbeat * 3 + Duration::from_millis(1),
                election_max: heartbeat * 6 + Duration::from_millis(2),
                ..RaftTiming::default()
            };
            let config = timing.config("g1".to_owned()).unwrap();
            let due = Duration::from_millis(config.heartbeat_interval);
            assert!(
                timing.looks() < due && due < timing.looks() * 2,
                "{heartbeat:?}"
            );
        }
    }
}
