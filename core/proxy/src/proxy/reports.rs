//! What a proxy tells the cluster's health: stalled disks, and the state of its cache.

use std::time::Duration;

use hedgerow_env::{NodeId, VirtualDiskId};
use hedgerow_protocol::{ClientCacheReport, Condition, ConditionCause};

use super::Proxy;
use crate::stalls::{Failure, HostStalls, Step};

const NOT_CONFIGURED: &str =
    "it serves a disk with client-side caching, but has no `[cache]` table";

/// A running request is a stall from this age on: after a failing step would have given its cause,
/// and before hosts give up.
const SLOW_REQUEST: Duration = Duration::from_secs(20);

/// That stall ends when no request is older than this, and so not when a host repeats the request.
const PROMPT_REQUEST: Duration = Duration::from_secs(1);

impl Proxy {
    /// Notes that a host could not have the disk `name` attached here.
    pub fn note_unattached(
        &self,
        (disk, name): (VirtualDiskId, &str),
        cause: ConditionCause,
        detail: String,
    ) {
        self.0.hosts.note_unattached((disk, name), cause, detail);
    }

    pub(crate) fn hosts(&self) -> &HostStalls {
        &self.0.hosts
    }

    /// Notes that a host wants the disk `name` here while `holder` has it.
    pub fn note_held(&self, disk: (VirtualDiskId, &str), holder: NodeId) {
        self.0.hosts.note_held(disk, holder);
    }

    /// Notes that hosts are served, here or by the holder that they were sent to.
    pub fn note_attached(&self, disk: VirtualDiskId) {
        self.0.hosts.note_attached(disk);
    }

    /// What has been blocking disks at this proxy, whose node is called `node`.
    #[must_use]
    pub fn conditions(&self, node: &str) -> Vec<Condition> {
        let now = self.env().now();
        for meter in self.metrics().meters(None) {
            let key = (meter.id(), Step::Request);
            match meter.longest_wait(now) {
                Some((began, waited, stage)) if waited >= SLOW_REQUEST => {
                    let failure = Failure {
                        name: meter.name(),
                        cause: ConditionCause::SLOW,
                        detail: format!("mostly in the stage {}", stage.name()),
                        since: began,
                    };
                    self.0.stalls.failed(key, failure, now);
                }
                Some((_, waited, _)) if waited > PROMPT_REQUEST => {}
                _ => self.0.stalls.succeeded(key),
            }
        }
        self.0.stalls.conditions(node, now)
    }

    /// The state of the client cache; `None` if there is none, and no attached disk asks for one.
    #[must_use]
    pub fn cache_report(&self) -> Option<ClientCacheReport> {
        let Some(cache) = self.0.client_cache.get() else {
            let mut attached = self.attached().into_iter();
            let is_wanted = attached.any(|disk| disk.lease().policy().client_cache);
            return is_wanted.then(|| ClientCacheReport {
                problem: Some(NOT_CONFIGURED.to_owned()),
                ..ClientCacheReport::default()
            });
        };
        Some(cache.report())
    }
}
