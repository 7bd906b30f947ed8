//! The series of each bucket, from the totals that its holder last reported. Every node reports them.

use std::time::Duration;

use hedgerow_admin::Exposition;
use hedgerow_env::Env;
use hedgerow_protocol::{BUCKET_PAGE_MAX, BucketEntry, BucketQuery};

use crate::control::ControlPlane;
use crate::objects::events::EventQueue;

/// Buckets with series of their own on one page, as for disks.
const BUCKETS_MAX: usize = 2000;
/// As long as a scrape waits for the cluster's status.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The first buckets by name, and whether there are more.
pub(super) type Listed = (Vec<BucketEntry>, bool);

/// `None` if the root does not answer in time.
pub(super) async fn collect(env: &Env, control: &dyn ControlPlane) -> Option<Listed> {
    let pages = async {
        let (mut buckets, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next.take_if(|_| buckets.len() < BUCKETS_MAX) {
            let query = BucketQuery::Page {
                tenant: None,
                after,
                limit: BUCKET_PAGE_MAX,
            };
            let page = control.buckets(query).await.ok()?;
            buckets.extend(page.buckets);
            next = page.next;
        }
        Some((buckets, next.is_some()))
    };
    env.timeout(TIMEOUT, pages).await.ok()?
}

pub(super) fn series(page: &mut Exposition, (buckets, has_more): &Listed) {
    for bucket in buckets {
        let (usage, tenant) = (bucket.usage, bucket.disk.labels().tenant);
        let labels = [
            ("bucket", bucket.disk.record.name.as_str()),
            ("tenant", tenant.as_deref().unwrap_or_default()),
        ];
        let help = "The current objects of a bucket.";
        page.gauge("hedgerow_bucket_objects", help, &labels, usage.objects);
        let help = "The sizes of a bucket's current objects.";
        page.gauge("hedgerow_bucket_bytes", help, &labels, usage.bytes);
        let help = "The sizes of all versions and uploaded parts of a bucket: what quotas count.";
        page.gauge(
            "hedgerow_bucket_all_versions_bytes",
            help,
            &labels,
            usage.total_bytes,
        );
    }
    if !buckets.is_empty() {
        let help = "Whether the series of some buckets are left out because there are too many.";
        page.gauge(
            "hedgerow_bucket_series_truncated",
            help,
            &[],
            u8::from(*has_more),
        );
    }
}

/// The series of the buckets that this node holds and that have undelivered events.
pub(super) fn events(page: &mut Exposition, node: &str, env: &Env, queues: &[EventQueue]) {
    let total: u64 = queues.iter().map(|queue| queue.status.queued).sum();
    let help = "The undelivered events of all buckets that this node holds.";
    page.gauge("hedgerow_events_queued", help, &[("node", node)], total);
    let now = env.cluster_time().estimate;
    for queue in queues {
        let labels = [("node", node), ("bucket", queue.bucket.as_str())];
        let mut gauge = |name, help, value: u64| page.gauge(name, help, &labels, value);
        let help = "The undelivered events of a bucket.";
        gauge("hedgerow_bucket_events_queued", help, queue.status.queued);
        let help = "The undelivered events at which a bucket refuses changes.";
        gauge(
            "hedgerow_bucket_events_limit",
            help,
            queue.status.limit.into(),
        );
        let help = "For how long the oldest undelivered event of a bucket has waited.";
        gauge(
            "hedgerow_bucket_events_waited_seconds",
            help,
            queue.waited_seconds(now),
        );
    }
}
