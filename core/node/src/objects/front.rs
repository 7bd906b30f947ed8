//! [`ObjectFront`]: what the object service and the rest of a node tell each other.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock};

use hedgerow_protocol::ObjectEndpoint;

use super::events::{EventQueue, Webhooks};

type QueueReader = Box<dyn Fn() -> Vec<EventQueue> + Send + Sync>;

/// The node's webhook sender, its object gateways' URLs, and its buckets' queues of events.
#[derive(Default)]
pub(crate) struct ObjectFront {
    pub(crate) webhooks: Webhooks,
    endpoints: Mutex<BTreeSet<ObjectEndpoint>>,
    pub(super) queues: OnceLock<QueueReader>,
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

    /// Those of the held buckets that have undelivered events.
    pub(crate) fn event_queues(&self) -> Vec<EventQueue> {
        self.queues.get().map_or_else(Vec::new, |read| read())
    }
}
