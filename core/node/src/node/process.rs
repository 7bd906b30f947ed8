//! What a process hands to its [`Node`]: a signer, a dialer and the other parts that need the
//! operating system, and its reports of TLS and drives.

use std::sync::Arc;

use hedgerow_env::BoxFuture;
use hedgerow_net::ServiceId;
use hedgerow_protocol::{SERVICE_PEERS, SecurityReport};

use super::Node;
use crate::admin::PeerEndpoint;
use crate::admin::peers::dialer::PeerDialer;
use crate::admin::pki::signer::Signer;
use crate::conditions::drives::DriveReporter;
use crate::inspector::Inspector;
use crate::objects::events::WebhookSender;

impl Node {
    /// Lets the node issue certificates. Only the first call has an effect.
    pub fn install_signer(&self, signer: Arc<dyn Signer>) {
        self.0.admin_state.signer.get_or_init(|| signer);
    }

    /// Lets the node deliver its buckets' events. Only the first call has an effect.
    pub fn set_webhook_sender(&self, sender: Arc<dyn WebhookSender>) {
        self.0.objects.webhooks().install(sender);
    }

    /// Tells the cluster that this node serves `protocol`, `s3` or `swift`, at `url`.
    pub fn advertise_object_endpoint(&self, protocol: &str, url: &str) {
        (self.0.objects).add_endpoint(protocol, url, &self.0.config.advertise);
    }

    /// Lets the node call other clusters, and answer them. Only the first call has an effect.
    pub fn set_peer_dialer(&self, dialer: Arc<dyn PeerDialer>) {
        let state = &self.0.admin_state;
        let dialer = state.peer_dialer.get_or_init(|| dialer);
        let endpoint = Arc::new(PeerEndpoint(Arc::clone(state), Arc::clone(dialer)));
        self.0.rpc.serve(ServiceId(SERVICE_PEERS), endpoint);
    }

    /// Passes the root's revocation lists to the signer. Returns whether the root gave them all.
    pub async fn load_revocations(&self) -> bool {
        self.0.admin_state.load_revocations().await
    }

    /// Stores the authority's key in the root, if the signer has it and every node requires TLS.
    /// Returns whether the root is known to hold it.
    pub async fn replicate_authority(&self) -> bool {
        self.replicate_authority_boxed().await
    }

    #[inline(never)]
    fn replicate_authority_boxed(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.0.admin_state.with_signer() {
                Some((admin, signer)) => {
                    matches!(admin.pki().replicate_authority(signer).await, Ok(true))
                }
                None => false,
            }
        })
    }

    /// From here on it answers inspections, and reports its program and load. The first call counts.
    pub fn install_inspector(&self, inspector: Arc<dyn Inspector>) {
        self.0.admin_state.inspector.get_or_init(|| inspector);
    }

    /// The handle through which its process reports the machine's drives.
    #[must_use]
    pub fn drive_reporter(&self) -> DriveReporter {
        DriveReporter(Arc::clone(&self.0.conditions))
    }

    /// Changes what it reports of its TLS and its certificates. Until the first call it reports
    /// nothing.
    pub fn update_security(&self, change: impl FnOnce(&mut SecurityReport)) {
        let mut report = self.0.security.lock().expect("no panic under this lock");
        change(report.get_or_insert_default());
    }
}
