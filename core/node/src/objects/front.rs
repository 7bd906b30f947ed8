//! [`ObjectFront`]: what the object service and the rest of a node tell each other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{NodeMetrics, ObjectEndpoint};
use hedgerow_proxy::GatewayMeter;

use super::events::{EventQueue, Webhooks};

type QueueReader = Box<dyn Fn() -> Vec<EventQueue> + Send + Sync>;

/// The node's webhook sender, its object gateways' URLs and meter, and its buckets' event queues.
#[derive(Default)]
pub(crate) struct ObjectFront {
    pub(crate) webhooks: Webhooks,
    endpoints: Mutex<BTreeSet<ObjectEndpoint>>,
    pub(super) queues: OnceLock<QueueReader>,
    pub(super) meter: OnceLock<Arc<GatewayMeter>>,
}

impl ObjectFront {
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
        let meter = self.meter.get();
        meter.map_or_else(NodeMetrics::default, |meter| meter.slow_requests(bucket))
    }

    /// Those of the held buckets that have undelivered events.
    pub(crate) fn event_queues(&self) -> Vec<EventQueue> {
        self.queues.get().map_or_else(Vec::new, |read| read())
    }
}
