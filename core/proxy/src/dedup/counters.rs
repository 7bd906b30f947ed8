//! The `hedgerow_dedup_*` counters of a node.

use hedgerow_env::Env;
use hedgerow_env::metrics::Counter;

pub(super) struct DedupCounters {
    pub(super) stored_bytes: Counter,
    pub(super) referenced_bytes: Counter,
    pub(super) repeated_bytes: Counter,
    pub(super) zero_bytes: Counter,
    pub(super) look_ups_hit: Counter,
    pub(super) look_ups_missed: Counter,
    pub(super) look_ups_failed: Counter,
    pub(super) pins_granted: Counter,
    pub(super) pins_refused: Counter,
    pub(super) pins_failed: Counter,
    pub(super) manifests_published: Counter,
    pub(super) manifests_dropped: Counter,
    pub(super) manifests_loaded: Counter,
    pub(super) manifests_from_flash: Counter,
    pub(super) manifests_evicted: Counter,
}

impl DedupCounters {
    pub(super) fn new(env: &Env) -> Self {
        let family = |name: &'static str, help: &'static str| {
            move |result: &str| env.metrics().counter(name, help, &[("result", result)])
        };
        let bytes = family(
            "hedgerow_dedup_written_bytes_total",
            "Bytes written to deduplicating disks. Only those that are stored cross the network.",
        );
        let look_ups = family(
            "hedgerow_dedup_lookups_total",
            "Questions for hooks to a shard's fingerprint index.",
        );
        let pins = family(
            "hedgerow_dedup_pins_total",
            "Pins of blobs. Without one, a duplicate is stored again.",
        );
        let manifests = family(
            "hedgerow_dedup_manifests_total",
            "Manifests that went to the index, and into or out of the dedupe cache.",
        );
        Self {
            stored_bytes: bytes("stored"),
            referenced_bytes: bytes("referenced"),
            repeated_bytes: bytes("repeated"),
            zero_bytes: bytes("zero"),
            look_ups_hit: look_ups("hit"),
            look_ups_missed: look_ups("miss"),
            look_ups_failed: look_ups("failed"),
            pins_granted: pins("granted"),
            pins_refused: pins("refused"),
            pins_failed: pins("failed"),
            manifests_published: manifests("published"),
            manifests_dropped: manifests("dropped"),
            manifests_loaded: manifests("loaded"),
            manifests_from_flash: manifests("from_flash"),
            manifests_evicted: manifests("evicted"),
        }
    }
}
