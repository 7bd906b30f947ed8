//! The series of each tenant: its usage in the present month. Every node reports them.

use std::time::Duration;

use hedgerow_admin::{Exposition, USAGE_REQUEST_KINDS, UsagePeriod};
use hedgerow_env::{Env, TenantId};
use hedgerow_protocol::{Amounts, Figure, Uncounted, UsagePage, UsageQuery};

use crate::control::ControlPlane;

/// As long as a scrape waits for the cluster's status.
const TIMEOUT: Duration = Duration::from_secs(2);

const STORAGE: [(Figure, &str); 4] = [
    (Figure::Provisioned, "provisioned"),
    (Figure::Stored, "stored"),
    (Figure::Snapshots, "snapshot"),
    (Figure::Trash, "trash"),
];

/// All pages as one. `None` if the root does not answer in time, or counts no usage yet.
pub(super) async fn collect(env: &Env, control: &dyn ControlPlane) -> Option<UsagePage> {
    let month = UsagePeriod::month_of(env.cluster_time().estimate);
    let pages = async {
        let (mut all, mut next) = (UsagePage::default(), Some(TenantId(0)));
        while let Some(after) = next {
            let query = UsageQuery {
                after,
                is_summed: true,
                ..month.query()
            };
            let page = control.usage(query).await.ok()?;
            all.tenants.extend(page.tenants);
            (all.gaps, next) = (page.gaps, page.next);
        }
        Some(all)
    };
    env.timeout(TIMEOUT, pages).await.ok()?
}

pub(super) fn series(page: &mut Exposition, usage: &UsagePage) {
    // A deleted tenant may have the name of a present one.
    for tenant in usage.tenants.iter().filter(|tenant| !tenant.is_deleted) {
        let sum: Amounts = tenant.days.iter().map(|(_, amounts)| *amounts).sum();
        let mut add = |name, help, label, figures: &[(Figure, &str)]| {
            for (figure, value) in figures {
                let labels = [("tenant", tenant.name.as_str()), (label, *value)];
                page.counter(name, help, &labels, sum[*figure]);
            }
        };
        let help = "A tenant's storage in this month.";
        add("hedgerow_tenant_byte_hours_total", help, "kind", &STORAGE);
        let help = "What clients have read and written of a tenant's data in this month.";
        let directions = [(Figure::Read, "read"), (Figure::Written, "write")];
        add("hedgerow_tenant_bytes_total", help, "op", &directions);
        let help = "A tenant's S3 and Swift requests in this month.";
        add(
            "hedgerow_tenant_requests_total",
            help,
            "kind",
            &USAGE_REQUEST_KINDS,
        );
    }
    if usage.tenants.is_empty() {
        return;
    }
    let of_storage = (usage.gaps.iter()).filter(|gap| gap.uncounted == Uncounted::Storage);
    let of_storage = of_storage.count();
    for (kind, gaps) in [
        ("storage", of_storage),
        ("traffic", usage.gaps.len() - of_storage),
    ] {
        let help = "The times in this month in which tenants may have used more than was counted.";
        page.gauge("hedgerow_tenant_usage_gaps", help, &[("kind", kind)], gaps);
    }
}
