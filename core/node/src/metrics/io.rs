//! The series of a proxy and of the disks that it serves.

use hedgerow_admin::Exposition;
use hedgerow_env::metrics::{Distribution, Unit};
use hedgerow_protocol::{IoKind, OperationCounts, latency_bound_us};
use hedgerow_proxy::Proxy;

/// Disks with series of their own on one page. Each has up to 79, or about 7 KiB of text.
const DISKS_MAX: usize = 2000;
/// The bounds of latency buckets are these powers of two of a microsecond: 64 µs to 33.6 s.
const BOUND_EXPONENTS: std::ops::RangeInclusive<u32> = 6..=25;

/// The names of the operations, bytes, errors and latency of one kind of object.
type Names = [&'static str; 4];

const PROXY: Names = [
    "hedgerow_proxy_operations_total",
    "hedgerow_proxy_bytes_total",
    "hedgerow_proxy_errors_total",
    "hedgerow_proxy_latency_seconds",
];
const DISK: Names = [
    "hedgerow_disk_operations_total",
    "hedgerow_disk_bytes_total",
    "hedgerow_disk_errors_total",
    "hedgerow_disk_latency_seconds",
];

pub(super) fn proxy(page: &mut Exposition, node: &str, proxy: &Proxy) {
    let (totals, disks) = (proxy.metrics().totals(), proxy.metrics().disk_totals());
    for kind in IoKind::ALL {
        let labels = [("node", node), ("op", kind.name())];
        operations(page, PROXY, &labels, totals.of(kind));
    }
    for disk in disks.iter().take(DISKS_MAX) {
        let used = |kind: &IoKind| *kind != IoKind::Other || disk.counts.of(*kind).operations > 0;
        for kind in IoKind::ALL.into_iter().filter(used) {
            let labels = [("node", node), ("disk", &disk.name), ("op", kind.name())];
            operations(page, DISK, &labels, disk.counts.of(kind));
        }
        let (help, labels) = (
            "Requests that are running.",
            [("node", node), ("disk", &disk.name)],
        );
        page.gauge(
            "hedgerow_disk_requests_in_flight",
            help,
            &labels,
            disk.in_flight,
        );
    }
    let labels = [("node", node)];
    let (help, attached) = ("Disks that are attached here.", proxy.attached().len());
    page.gauge("hedgerow_proxy_attached_disks", help, &labels, attached);
    let help = "Disks whose series are left out because there are too many.";
    let omitted = disks.len().saturating_sub(DISKS_MAX);
    page.gauge("hedgerow_proxy_omitted_disks", help, &labels, omitted);
}

fn operations(
    page: &mut Exposition,
    names: Names,
    labels: &[(&str, &str)],
    counts: &OperationCounts,
) {
    let [operations, bytes, errors, latency] = names;
    let help = "Requests of hosts that have ended, failed ones included.";
    page.counter(operations, help, labels, counts.operations);
    let help = "Data transferred by successful requests.";
    page.counter(bytes, help, labels, counts.bytes);
    let help = "Requests that failed or were abandoned.";
    page.counter(errors, help, labels, counts.errors);
    let help = "Time from a request's arrival in the proxy to its answer.";
    page.histogram(latency, help, labels, &distribution(counts));
}

fn distribution(counts: &OperationCounts) -> Distribution {
    let (mut latencies, mut within) = (counts.latencies.iter().peekable(), 0);
    let buckets = BOUND_EXPONENTS.map(|exponent| {
        let bound_us = 1 << exponent;
        while let Some((_, count)) = latencies.next_if(|(at, _)| latency_bound_us(*at) <= bound_us)
        {
            within += count;
        }
        (bound_us, within)
    });
    Distribution {
        unit: Unit::Microseconds,
        buckets: buckets.collect(),
        count: counts.operations,
        sum: counts.latency_sum_us,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_exact_at_their_bounds() {
        let mut counts = OperationCounts::default();
        for latency_us in [1, 64, 65, 128, 129, 1 << 25, u64::MAX / 2] {
            counts.record(latency_us, Some(0));
        }
        let Distribution { buckets, count, .. } = distribution(&counts);
        assert_eq!(buckets[..3], [(64, 2), (128, 4), (256, 5)]);
        assert_eq!((buckets.last(), count), (Some(&(1 << 25, 6)), 7));
    }
}
