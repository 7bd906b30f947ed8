//! [`Inspector`]: what only a node's process knows, such as its files and its machine.

use std::sync::{Arc, OnceLock};

use hedgerow_admin::ScheduledBackup;
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BackupForecast, BackupTargetRecord, HostReport, Inspection,
    MonitoringReply, MonitoringRequest, Principal, RefusalKind, Role, TargetProbe, decode,
};

/// Looks at a node from outside its [`hedgerow_env::Env`].
pub trait Inspector: Send + Sync {
    /// Its program and its load. Does not block.
    fn host(&self) -> HostReport;
    /// Runs the checks of `hedgerow doctor` that need this node.
    fn inspect(&self, with_files: bool) -> BoxFuture<'_, Inspection>;
    /// The capacity in bytes that its configuration file now gives the pool in `directory`.
    fn configured_capacity<'a>(&'a self, _directory: &'a str) -> BoxFuture<'a, Option<u64>> {
        Box::pin(std::future::ready(None))
    }
    /// Takes one step of the check of a backup target. `None` if it cannot.
    fn probe_target(
        &self,
        _target: BackupTargetRecord,
        _step: hedgerow_protocol::ProbeStep,
    ) -> Option<BoxFuture<'_, TargetProbe>> {
        None
    }
    /// Reads the backup target `_target`, to tell what `_jobs` would expire there.
    fn forecast_expiry(
        &self,
        _target: String,
        _jobs: Vec<ScheduledBackup>,
    ) -> BoxFuture<'_, Result<BackupForecast, String>> {
        Box::pin(std::future::ready(Err("this node reads no target".into())))
    }
}

pub(crate) type InspectorSlot = Arc<OnceLock<Arc<dyn Inspector>>>;

/// Whether an inspection is to have files; `None` for any other request.
fn wanted(request: &AdminRequest) -> Option<bool> {
    let bare = |request: &AdminRequest| match request {
        AdminRequest::Monitoring(request) => match **request {
            MonitoringRequest::Inspect { with_files } => Some(with_files),
            _ => None,
        },
        _ => None,
    };
    match request {
        AdminRequest::WithErrorCodes { request } if request.len() < 16 => {
            bare(&decode(request).ok()?)
        }
        _ => bare(request),
    }
}

/// The answer to an inspection, which waits neither for the node's start nor for a quorum.
pub(crate) async fn answer(
    slot: &InspectorSlot,
    principal: &Principal,
    request: &AdminRequest,
) -> Option<AdminReply> {
    let (inspector, with_files) = (slot.get()?, wanted(request)?);
    if principal.tenant().is_some() || (with_files && principal.role != Role::Admin) {
        let message = "a node's configuration and log need the role admin".into();
        return Some(AdminReply::RefusedWithCode {
            kind: RefusalKind::FORBIDDEN,
            message,
        });
    }
    let inspection = inspector.inspect(with_files).await;
    Some(AdminReply::Monitoring(
        MonitoringReply::Inspection(inspection).into(),
    ))
}
