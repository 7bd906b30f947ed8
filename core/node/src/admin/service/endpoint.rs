//! The RPC endpoint for operators' requests. It is open from the node's start, and until the node
//! serves it tells callers and the log what the node is waiting for.
//!
//! Invariants: a request that arrives before then changes nothing, and its answer says so, except
//! `cluster upgrade` during a migration; a caller's principal comes from its connection, and one
//! without a certificate can only ask to join.
//! Does not: answer requests itself (`AdminService` does).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    Authentication, BoxFuture, CertificateSubject, ClientRole, Denial, Env, Instant, WallTime,
    event,
};
use hedgerow_net::{Caller, GroupClient, Message, Origin, Refusal, RefusalCode, Service};
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketRequest, BucketTransfer, ImportStep, KmsReply, KmsRequest,
    PkiRequest, Principal, RecoveryRequest, Role, SnapshotRequest, TRANSFER_BYTES_MAX, decode,
    encode,
};
use tokio::sync::oneshot;

use super::AdminService;
use crate::admin::kms::open_backup_key;
use crate::admin::peers::DialerSlot;
use crate::admin::pki::SignerSlot;
use crate::admin::pki::signer::Signer;
use crate::control::{ControlPlane, ControlSlot};
use crate::inspector::{self, InspectorSlot};
use crate::recovery::mode::RecoveryMode;
use crate::recovery::quorum;

/// A start that takes longer than this is told in the log, and again when it waits for something
/// else.
const PATIENCE: Duration = Duration::from_secs(10);
/// Beside the data of a write, the largest request is a list of 1,024 initiator names. The limit keeps
/// whatever is derived from a request, such as a command or a reply that quotes it, within the codec's.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Where operators ask.
pub(crate) struct AdminState {
    env: Env,
    /// The node's name.
    name: String,
    state: Mutex<ServiceSlot>,
    pub(crate) signer: SignerSlot,
    /// Whether the signer has got the root's revocations since the node started.
    has_revocations: AtomicBool,
    pub(crate) peer_dialer: DialerSlot,
    pub(crate) inspector: InspectorSlot,
    groups: GroupClient,
    /// Set for good on a node that was started with `--recovery`.
    pub(crate) recovery: Option<Arc<RecoveryMode>>,
}

struct ServiceSlot {
    waits_for: Option<String>,
    admin: Option<Arc<AdminService>>,
    /// Answers `cluster upgrade`, and nothing else, while the cluster is migrated.
    upgrades: Option<Arc<AdminService>>,
}

impl AdminState {
    pub(crate) fn new(env: Env, name: String, groups: GroupClient) -> Self {
        let state = ServiceSlot {
            waits_for: Some("opening the metadata".into()),
            admin: None,
            upgrades: None,
        };
        Self {
            env,
            name,
            state: Mutex::new(state),
            signer: SignerSlot::default(),
            has_revocations: AtomicBool::new(false),
            peer_dialer: DialerSlot::default(),
            inspector: InspectorSlot::default(),
            groups,
            recovery: None,
        }
    }

    /// From here on `mode` answers, and nothing else is served.
    pub(crate) fn enter_recovery_mode(&mut self, mode: Arc<RecoveryMode>) {
        self.wait_for("it is in recovery mode; `hedgerow recover --help` has the steps");
        self.recovery = Some(mode);
    }

    fn state(&self) -> std::sync::MutexGuard<'_, ServiceSlot> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Says what the node waits for.
    pub(crate) fn wait_for(&self, reason: &str) {
        self.state().waits_for = Some(reason.to_owned());
    }

    /// From here on `admin` answers.
    pub(crate) fn open(&self, admin: Arc<AdminService>) {
        let mut state = self.state();
        state.waits_for = None;
        state.admin = Some(admin);
        state.upgrades = None;
    }

    /// Until the node serves, `admin` answers the requests of `cluster upgrade`.
    pub(crate) fn answer_upgrades_with(&self, admin: Arc<AdminService>) {
        self.state().upgrades = Some(admin);
    }

    /// The service that answers `request` now.
    fn service_for(&self, request: &AdminRequest) -> Option<Arc<AdminService>> {
        let state = self.state();
        match &state.upgrades {
            Some(upgrades) => is_upgrade(request).then(|| Arc::clone(upgrades)),
            None => state.admin.clone(),
        }
    }

    /// The service and the signer, once the node has both.
    pub(crate) fn with_signer(&self) -> Option<(Arc<AdminService>, &dyn Signer)> {
        Some((self.state().admin.clone()?, self.signer.get()?.as_ref()))
    }

    /// Passes the root's revocation lists and its suspension to the signer. Returns whether the
    /// root gave them all.
    #[inline(never)]
    pub(crate) fn load_revocations(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some((admin, signer)) = self.with_signer() else {
                return false;
            };
            let Ok(mut revoked) = admin.pki().revocations().await else {
                return false;
            };
            let of_hosts = admin.pki().host_revocations().await;
            let suspension = admin.pki().load_suspension().await;
            let is_whole = of_hosts.is_ok() && suspension.is_ok();
            revoked.certificates.extend(of_hosts.unwrap_or_default());
            signer.refuse(&revoked);
            self.has_revocations.fetch_or(is_whole, Ordering::SeqCst);
            is_whole
        })
    }

    /// Refuses a credential that was revoked or suspended while this node was off. If the root does
    /// not answer, the node's saved list decides, so that an admin can still repair the cluster.
    async fn check_revocation(&self, origin: &Origin) -> Result<(), Refusal> {
        let Authentication::Certificate(certificate) = &origin.authentication else {
            return Ok(());
        };
        if !self.has_revocations.load(Ordering::SeqCst) {
            self.load_revocations().await;
        }
        match self.env.network().denial(certificate) {
            Some(denial @ (Denial::Revoked | Denial::Suspended)) => {
                Err(Refusal::new(RefusalCode::Unauthenticated, denial.reason()))
            }
            Some(Denial::Removed) | None => Ok(()),
        }
    }

    /// Warns of what the node waits for, as long as it does.
    pub(crate) async fn warn_while_closed(self: Arc<Self>) {
        let mut told = None;
        loop {
            self.env.sleep(PATIENCE).await;
            let Some(reason) = self.waits_for() else {
                return;
            };
            if told.as_ref() != Some(&reason) {
                event!(self.env, Warn, "node", "{} waits: {reason}", self.name);
                told = Some(reason);
            }
        }
    }

    /// The service, once the node serves.
    pub(crate) fn service(&self) -> Option<Arc<AdminService>> {
        self.state().admin.clone()
    }

    /// Answers a request, or says why not yet. `credential` is the serial number of the caller's.
    #[inline(never)]
    pub(crate) fn reply<'a>(
        &'a self,
        principal: &'a Principal,
        credential: Option<u128>,
        request: AdminRequest,
    ) -> BoxFuture<'a, AdminReply> {
        Box::pin(async move {
            if let Some(reply) = inspector::answer(&self.inspector, principal, &request).await {
                return reply;
            }
            if let Some(mode) = &self.recovery {
                return self
                    .reply_in_recovery_mode(mode, (principal, credential), request)
                    .await;
            }
            let wants_advice = quorum::is_advised(&request);
            let mut reply = match self.service_for(&request) {
                Some(admin) => AdminService::reply(&admin, principal, request).await,
                // The reason is the advice already.
                None if !self.groups.rpc().previews().is_empty() => {
                    return AdminReply::TryAgain(self.why_closed());
                }
                None => AdminReply::TryAgain(self.why_closed()),
            };
            if let AdminReply::TryAgain(text) = &mut reply
                && wants_advice
                && let Some(advice) = Box::pin(quorum::advice(&self.groups)).await
            {
                *text = format!("{text}; {advice}");
            }
            reply
        })
    }

    fn why_closed(&self) -> String {
        let reason = self.waits_for().unwrap_or_else(|| "starting".into());
        format!("node {} does not serve yet: {reason}", self.name)
    }

    /// Without a root there is no audit log, and no token: the caller's certificate decides.
    async fn reply_in_recovery_mode(
        &self,
        mode: &Arc<RecoveryMode>,
        (principal, credential): (&Principal, Option<u128>),
        request: AdminRequest,
    ) -> AdminReply {
        let answer = match unwrapped(request) {
            Some(AdminRequest::Recovery(_) | AdminRequest::Kms(_))
                if principal.role != Role::Admin =>
            {
                Err("a recovery needs a credential with the role admin".into())
            }
            Some(AdminRequest::Recovery(request)) => {
                let answer = mode.answer(*request, credential).await;
                answer.map(|reply| AdminReply::Recovery(reply.into()))
            }
            Some(AdminRequest::Kms(KmsRequest::OpenBackupKey { key, .. })) => {
                let opened = open_backup_key(&self.env, &key).await;
                let reply = |opened| AdminReply::Kms(KmsReply::BackupKey(opened, key).into());
                opened.map(reply).map_err(|error| error.to_string())
            }
            _ => return AdminReply::TryAgain(self.why_closed()),
        };
        answer.unwrap_or_else(AdminReply::Refused)
    }
}

/// The request without its wrapper.
fn unwrapped(request: AdminRequest) -> Option<AdminRequest> {
    match request {
        AdminRequest::WithErrorCodes { request } => decode(&request).ok(),
        bare => Some(bare),
    }
}

fn is_upgrade(request: &AdminRequest) -> bool {
    matches!(
        unwrapped(request.clone()),
        Some(AdminRequest::ReportLevels | AdminRequest::Finalise { .. })
    )
}

impl ControlSlot for AdminState {
    fn control(&self) -> Option<Arc<dyn ControlPlane>> {
        Some(self.service()?)
    }

    fn waits_for(&self) -> Option<String> {
        let reason = self.state().waits_for.clone()?;
        Some(quorum::preview_advice(&self.groups).unwrap_or(reason))
    }
}

/// The RPC service around [`AdminState`].
pub(crate) struct AdminEndpoint(pub(crate) Arc<AdminState>);

impl Service for AdminEndpoint {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        self.serve(None, caller, request)
    }

    fn call_from(
        &self,
        origin: &Origin,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        self.serve(Some(origin.clone()), caller, request)
    }

    fn open_to_clients(&self) -> bool {
        true
    }

    fn open_to_blank(&self) -> bool {
        true
    }
}

impl AdminEndpoint {
    /// A call from this node itself has no `origin`.
    fn serve(
        &self,
        origin: Option<Origin>,
        caller: Caller,
        request: Message,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let admin_state = Arc::clone(&self.0);
        Box::pin(async move {
            if is_too_large(origin.as_ref(), &request.head) {
                let text = format!("a request has at most {REQUEST_BYTES_MAX} bytes");
                return Ok(Message::new(
                    encode(&AdminReply::Refused(text)),
                    Bytes::new(),
                ));
            }
            let request = decode::<AdminRequest>(&request.head)
                .map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))?;
            if request.since_version() > caller.version {
                // As a node of that version refuses it, which cannot decode the request.
                let text = format!("not a request of protocol version {}", caller.version);
                return Err(Refusal::new(RefusalCode::Malformed, text));
            }
            if is_unchecked_upgrade(&request, caller.version) {
                let text = "use the command line of the nodes' release to raise the feature level: it \
                            first looks for hosts that the new level would refuse";
                let reply = encode(&AdminReply::Refused(text.into()));
                return Ok(Message::new(reply, Bytes::new()));
            }
            let credential = origin.as_ref().and_then(serial_of);
            let principal = match origin {
                Some(origin) => {
                    admin_state.check_revocation(&origin).await?;
                    principal(origin, &request, admin_state.env.cluster_time().estimate)?
                }
                None => Principal::local(),
            };
            let (answer, answered) = oneshot::channel();
            let env = admin_state.env.clone();
            // In a task of its own: whoever does not wait any more leaves nothing half-way, such as
            // a disk that stays attached.
            env.spawn("admin-request", async move {
                // An operator who went away does not want to know.
                answer
                    .send(admin_state.reply(&principal, credential, request).await)
                    .ok();
            });
            let stopping = |_| Refusal::new(RefusalCode::Internal, "the node is stopping");
            let mut reply = answered.await.map_err(stopping)?;
            if let AdminReply::RefusedWithCode { kind, .. } = &mut reply
                && caller.version < hedgerow_protocol::RefusalKind::CASES_SINCE_VERSION
            {
                *kind = kind.general();
            }
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

/// Whether a client of protocol `version` asks for a feature level whose refusals it does not know.
fn is_unchecked_upgrade(request: &AdminRequest, version: u16) -> bool {
    use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, protocol_version_of};
    version < protocol_version_of(LEVEL_SAFE_DEFAULTS)
        && matches!(
            unwrapped(request.clone()),
            Some(AdminRequest::Finalise { level, .. }) if level >= LEVEL_SAFE_DEFAULTS
        )
}

/// Only a write may exceed the limit, by its data, a list of parts, and a page of a dump. A caller without a certificate has none to make,
/// so its request is not even decoded.
fn is_too_large(origin: Option<&Origin>, request: &[u8]) -> bool {
    let excess = request.len().saturating_sub(REQUEST_BYTES_MAX);
    let is_unauthenticated = matches!(
        origin.map(|origin| &origin.authentication),
        Some(Authentication::Anonymous | Authentication::TlsRequired)
    );
    if excess == 0 || excess > TRANSFER_BYTES_MAX as usize || is_unauthenticated {
        return excess > 0;
    }
    match decode(request).ok().and_then(unwrapped) {
        Some(AdminRequest::Snapshots(
            SnapshotRequest::Write { data, .. } | SnapshotRequest::Fill { data, .. },
        )) => data.len() < excess,
        Some(AdminRequest::Recovery(request)) => !matches!(*request, RecoveryRequest::Stage { .. }),
        Some(AdminRequest::Buckets(BucketRequest::Transfer(transfer))) => {
            !matches!(*transfer, BucketTransfer::Restore { data, .. } if data.len() >= excess)
        }
        Some(AdminRequest::Buckets(BucketRequest::Import { step, .. })) => match *step {
            ImportStep::Write { data, .. } => data.len() < excess,
            other => !matches!(other, ImportStep::Complete { .. }),
        },
        _ => true,
    }
}

/// Who makes `request`, by how its connection was authenticated.
fn principal(origin: Origin, request: &AdminRequest, now: WallTime) -> Result<Principal, Refusal> {
    let (name, role) = match &origin.authentication {
        Authentication::Plaintext => return Ok(Principal::anonymous(origin.address)),
        Authentication::Certificate(certificate) => match &certificate.subject {
            CertificateSubject::Node(node) => (format!("node:{:016x}", node.0), Role::Admin),
            // The handshake checks this too, but a connection may outlive the credential.
            CertificateSubject::Client { .. } if certificate.expires <= now => {
                let text = format!("the credential expired at {}", certificate.expires);
                return Err(Refusal::new(RefusalCode::Unauthenticated, text));
            }
            CertificateSubject::Client { name, role } => {
                let role = match role {
                    ClientRole::Admin => Role::Admin,
                    ClientRole::Operator => Role::Operator,
                    ClientRole::Viewer => Role::Viewer,
                };
                (format!("credential:{name}"), role)
            }
        },
        // The request's join token authenticates it.
        Authentication::Anonymous if is_join(request) => ("join".into(), Role::Viewer),
        Authentication::Anonymous | Authentication::TlsRequired => {
            let text = "this request needs a certificate: pass --credential FILE";
            return Err(Refusal::new(RefusalCode::Unauthenticated, text));
        }
    };
    let source = origin.address;
    Ok(Principal { name, role, source })
}

/// The serial number of the caller's certificate.
fn serial_of(origin: &Origin) -> Option<u128> {
    match &origin.authentication {
        Authentication::Certificate(certificate) => Some(certificate.serial),
        _ => None,
    }
}

fn is_join(request: &AdminRequest) -> bool {
    let is_bare_join = |request: &_| matches!(request, AdminRequest::Pki(PkiRequest::Join { .. }));
    match request {
        AdminRequest::WithErrorCodes { request } => {
            decode(request).is_ok_and(|request| is_bare_join(&request))
        }
        request => is_bare_join(request),
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::CertificateInfo;

    use super::*;

    fn check(authentication: Authentication, request: &AdminRequest) -> Option<(String, Role)> {
        let address = "10.0.0.9:4000".to_owned();
        let principal = principal(
            Origin {
                authentication,
                address,
            },
            request,
            WallTime(1000),
        )
        .ok()?;
        assert_eq!(principal.source, "10.0.0.9:4000");
        Some((principal.name, principal.role))
    }

    #[test]
    fn a_principal_has_the_name_and_role_of_its_certificate_until_that_expires() {
        let certificate = |expires| {
            let (name, role) = ("ana".into(), ClientRole::Viewer);
            Authentication::Certificate(Arc::new(CertificateInfo {
                subject: CertificateSubject::Client { name, role },
                serial: 1,
                issued: WallTime(0),
                expires: WallTime(expires),
            }))
        };
        let list = AdminRequest::ListDisks;
        assert_eq!(
            check(certificate(1001), &list),
            Some(("credential:ana".into(), Role::Viewer))
        );
        assert_eq!(check(certificate(1000), &list), None);
        assert_eq!(
            check(Authentication::Plaintext, &list),
            Some(("anonymous".into(), Role::Admin))
        );
    }

    #[test]
    fn only_the_data_of_an_authenticated_write_may_be_large() {
        let is_refused = |authentication, name_bytes, data_bytes| {
            let write = AdminRequest::Snapshots(SnapshotRequest::Write {
                name: "a".repeat(name_bytes),
                disk: hedgerow_env::VirtualDiskId(1),
                offset: 0,
                data: vec![0; data_bytes].into(),
            });
            let (address, request) = (String::new(), encode(&write.with_error_codes()));
            let origin = Origin {
                authentication,
                address,
            };
            is_too_large(Some(&origin), &request)
        };
        assert!(!is_refused(Authentication::Plaintext, 1, 4 << 20));
        assert!(is_refused(Authentication::Plaintext, 1, 5 << 20));
        assert!(is_refused(Authentication::Plaintext, 1 << 20, 1 << 20));
        assert!(is_refused(Authentication::Anonymous, 1, 1 << 20));
        assert!(is_too_large(None, &vec![0; 1 << 20]));
    }

    #[test]
    fn a_caller_without_a_certificate_cannot_even_read() {
        for request in [
            AdminRequest::ListDisks,
            AdminRequest::Pki(PkiRequest::ListJoinTokens),
        ] {
            assert_eq!(check(Authentication::Anonymous, &request), None);
            assert_eq!(
                check(Authentication::Anonymous, &request.with_error_codes()),
                None
            );
        }
    }
}
