//! What the rest of a node learns from [`Objects`]: its gateways' URLs, its slowest requests, and its
//! buckets' event queues.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{NodeMetrics, ObjectEndpoint};

use super::Objects;
use super::events::{EventQueue, Webhooks};

impl Objects {
    pub(crate) fn webhooks(&self) -> &Webhooks {
        &self.webhooks
    }

    /// Notes a gateway. If it listens on every address, `advertised` names the host.
    pub(crate) fn add_endpoint(&self, protocol: &str, url: &str, advertised: &str) {
        let url = match url.split_once("://") {
            Some((scheme, rest)) => {
                format!(
                    "{scheme}://{}",
                    crate::gateways::reachable(rest, advertised)
                )
            }
            None => url.into(),
        };
        let protocol = protocol.into();
        let mut endpoints = self.endpoints.lock().expect("no panic under this lock");
        endpoints.insert(ObjectEndpoint { protocol, url });
    }

    pub(crate) fn endpoints(&self) -> Vec<ObjectEndpoint> {
        let endpoints = self.endpoints.lock().expect("no panic under this lock");
        endpoints.iter().cloned().collect()
    }

    /// The slowest requests to `bucket` that the node's gateways have timed.
    pub(crate) fn slow_requests(&self, bucket: VirtualDiskId) -> NodeMetrics {
        self.meter.slow_requests(bucket)
    }

    /// Those of the held buckets that have undelivered events.
    pub(crate) fn event_queues(&self) -> Vec<EventQueue> {
        self.holder.event_queues()
    }
}
