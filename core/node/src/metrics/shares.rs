//! The series of each share. Every node reports their sizes and usage, from what holders last told
//! the root; a holder adds the counters of its file systems.

use std::time::Duration;

use hedgerow_admin::Exposition;
use hedgerow_env::Env;
use hedgerow_namespace::files::FileCounters;
use hedgerow_protocol::{ShareQuery, ShareStatus};

use crate::control::ControlPlane;

/// Shares with series of their own on one page, as for disks.
const SHARES_MAX: usize = 2000;
/// As long as a scrape waits for the cluster's status.
const TIMEOUT: Duration = Duration::from_secs(2);

/// `None` if the root does not answer in time.
pub(super) async fn collect(env: &Env, control: &dyn ControlPlane) -> Option<Vec<ShareStatus>> {
    let asking = control.shares(ShareQuery::All);
    env.timeout(TIMEOUT, asking).await.ok()?.ok()
}

pub(super) fn series(page: &mut Exposition, shares: &[ShareStatus]) {
    for share in shares.iter().take(SHARES_MAX) {
        let labels = [
            ("share", share.name.as_str()),
            ("tenant", share.tenant.as_deref().unwrap_or_default()),
        ];
        let mut gauge = |name, help, value: u64| page.gauge(name, help, &labels, value);
        let help = "The size of a share.";
        gauge("hedgerow_share_size_bytes", help, share.size_bytes);
        let help = "What a share's files take of its size.";
        gauge("hedgerow_share_used_bytes", help, share.usage.used_bytes);
        let help = "The files of a share, directories included.";
        gauge("hedgerow_share_files", help, share.usage.files);
    }
    if !shares.is_empty() {
        let help = "Whether the series of some shares are left out because there are too many.";
        let is_truncated = u8::from(shares.len() > SHARES_MAX);
        page.gauge("hedgerow_share_series_truncated", help, &[], is_truncated);
    }
}

/// The counters start at 0 with each attachment.
pub(super) fn held(page: &mut Exposition, node: &str, held: &[(String, FileCounters)]) {
    for (share, counters) in held {
        let labels = [("node", node), ("share", share.as_str())];
        let help = "The memory that the cached rows of a share take at its holder.";
        let name = "hedgerow_share_cache_bytes";
        page.gauge(name, help, &labels, counters.cache_bytes);
        for (name, help, value) in [
            (
                "hedgerow_share_cache_hits_total",
                "Rows of a share that were found in its holder's cache.",
                counters.cache_hits,
            ),
            (
                "hedgerow_share_cache_misses_total",
                "Rows of a share that were read from its shard.",
                counters.cache_misses,
            ),
            (
                "hedgerow_share_changes_total",
                "Changes of a share's names and attributes.",
                counters.changes,
            ),
            (
                "hedgerow_share_transactions_total",
                "The transactions that carried those changes.",
                counters.transactions,
            ),
            (
                "hedgerow_share_repeated_requests_total",
                "Retransmitted changes that got their first result.",
                counters.repeated_requests,
            ),
            (
                "hedgerow_share_freed_bytes_total",
                "Bytes of a share that were freed after truncations and removals.",
                counters.freed_bytes,
            ),
        ] {
            page.counter(name, help, &labels, value);
        }
    }
}
