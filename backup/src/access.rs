//! The access rules of a disk or share in its backups, and those that a restore gives the copy.
//!
//! Invariants: a restore that names no rule admits no host that the original refuses; a backup
//! holds no secret of CHAP or NVMe.

use hedgerow_admin::{
    AdminClient, ChapLogin, DiskAccessChange, DiskDetails, DiskSpec, ErrorCode, Export, ExportTls,
};
use hedgerow_env::Env;
use hedgerow_protocol::{FormerAccess, NvmeKey, NvmeSecret};
use serde::{Deserialize, Serialize};

use crate::manifest::SourceDisk;
use crate::{BackupError, Result};

/// Of the CHAP secret that nobody is told.
const SECRET_BYTES: usize = 24;

/// Who could use a disk, and who owned it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SourceAccess {
    pub(crate) tenant: Option<String>,
    /// Absent from the backups of 1.0.0 and earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tenant_id: Option<u32>,
    initiators: Vec<String>,
    ip_ranges: Vec<String>,
    chap_user: Option<String>,
    exports: Vec<Export>,
    closed: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    require_tls: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_nvme_secret: bool,
    /// The clients of the exports that are `insecure`. Release 1.0.0 refuses that key in an export.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    insecure_exports: Vec<String>,
}

impl SourceAccess {
    pub(crate) fn of(disk: &DiskDetails) -> Self {
        let mut access = disk.access.named();
        let insecure = |one: &mut Export| one.insecure.take()?.then(|| one.clients.clone());
        Self {
            insecure_exports: access.exports.iter_mut().filter_map(insecure).collect(),
            tenant: disk.tenant.clone(),
            tenant_id: None,
            initiators: access.initiators,
            ip_ranges: access.ip_ranges,
            chap_user: access.chap_user,
            exports: access.exports,
            closed: disk.closed,
            require_tls: access.require_tls,
            hosts: access.hosts,
            has_nvme_secret: access.has_nvme_secret,
        }
    }

    /// As [`Self::of`], with the id of the tenant.
    pub(crate) async fn for_backup(client: &AdminClient, disk: &DiskDetails) -> Result<Self> {
        let mut access = Self::of(disk);
        if let Some(name) = &disk.tenant {
            access.tenant_id = Some(client.show_tenant(name).await?.id);
        }
        Ok(access)
    }

    /// Whether it has a login that the releases before feature level 24 do not know.
    pub(crate) fn has_host_logins(&self) -> bool {
        let needs_tls = |export: &Export| export.tls != ExportTls::Optional;
        self.require_tls || self.has_nvme_secret || self.exports.iter().any(needs_tls)
    }

    /// Gives `spec` these rules unless it has one of its own. Returns the warnings.
    fn apply(mut self, env: &Env, spec: &mut DiskSpec) -> Vec<String> {
        fn given<T>(list: Vec<T>) -> Option<Vec<T>> {
            Some(list).filter(|list| !list.is_empty())
        }
        let (name, mut warnings) = (&spec.name, Vec::new());
        if spec.access != DiskAccessChange::default() {
            return warnings;
        }
        if self.closed {
            warnings.push(format!(
                "the original is closed, so no host can use {name} until you run `hedgerow disk \
                 set {name} --allow-ip RANGE`"
            ));
            spec.access.ip_ranges = Some(Vec::new());
            return warnings;
        }
        if let Some(user) = self.chap_user {
            warnings.push(format!(
                "the original demands CHAP as {user}, and a backup holds no secret, so no host can \
                 log in until you run `hedgerow disk set {name} --chap-user USER \
                 --chap-secret-file FILE`"
            ));
            let secret = hex::encode(env.secret(SECRET_BYTES));
            spec.access.chap = Some(Some(ChapLogin { user, secret }));
        }
        if self.has_nvme_secret {
            warnings.push(format!(
                "the original demands an NVMe secret, and a backup holds none, so no NVMe host can \
                 connect until you run `hedgerow disk set {name} --nvme-secret-file FILE`"
            ));
            let key = NvmeKey::untransformed(env.secret(32).try_into().expect("32 were asked for"));
            spec.access.nvme_secret = Some(Some(NvmeSecret(key.to_text())));
        }
        spec.access.require_tls = self.require_tls.then_some(true);
        spec.access.hosts = given(self.hosts);
        spec.access.initiators = given(self.initiators);
        spec.access.ip_ranges = given(self.ip_ranges);
        for export in &mut self.exports {
            export.insecure = (self.insecure_exports.contains(&export.clients)).then_some(true);
        }
        spec.access.exports = given(self.exports);
        warnings
    }
}

/// Such a change names no host, so it must not take the place of the original's rules.
fn only_removes_logins(access: &DiskAccessChange) -> bool {
    let mut rest = access.clone();
    rest.chap.take_if(|login| login.is_none());
    rest.mutual_chap.take_if(|login| login.is_none());
    rest.nvme_secret.take_if(|secret| secret.is_none());
    (rest.nvme_controller_secret).take_if(|secret| secret.is_none());
    rest.require_tls.take_if(|is_required| !*is_required);
    rest == DiskAccessChange::default()
}

/// Gives `spec` the rules of the original. Its present ones come before the backup's, which may
/// admit a host that has been removed since. Returns the warnings.
pub(crate) fn inherit(
    env: &Env,
    (source, present): (&SourceDisk, Option<&DiskDetails>),
    (former, changes_tenant): (FormerAccess, bool),
    spec: &mut DiskSpec,
) -> Result<Vec<String>> {
    if only_removes_logins(&spec.access) {
        spec.access = DiskAccessChange::default();
    }
    // The present rules of an original that has changed hands name the hosts of its new tenant.
    let is_former_tenant = |then: &SourceAccess| {
        then.tenant == spec.tenant && present.is_some_and(|now| now.tenant != then.tenant)
    };
    let mut known = (source.access.clone().filter(is_former_tenant))
        .or_else(|| present.map(SourceAccess::of))
        .or_else(|| source.access.clone());
    if former.is_dropped(changes_tenant) && spec.access == DiskAccessChange::default() {
        if former == FormerAccess::Drop {
            spec.access.ip_ranges = Some(Vec::new());
            known = None;
        } else if known.as_ref().is_some_and(|it| !it.closed) {
            return Err(BackupError::invalid(FormerAccess::refusal_for_hosts(
                &source.name,
            )));
        }
    }
    let mut warnings = known.map_or_else(Vec::new, |access| access.apply(env, spec));
    if let Some(renamed) = present.filter(|it| it.disk.name != source.name) {
        let (then, now) = (&source.name, &renamed.disk.name);
        warnings.push(format!(
            "this is a backup of the disk that was renamed from {then} to {now}"
        ));
    }
    Ok(warnings)
}

/// The disk that was backed up, if its cluster, which is that of `client`, still has it.
pub(crate) async fn original(
    client: &AdminClient,
    source: &SourceDisk,
) -> Result<Option<DiskDetails>> {
    if let Some(found) = called(client, &source.name, source.id).await? {
        return Ok(Some(found));
    }
    let disks = client.list_disks().await?;
    match disks.iter().find(|disk| disk.id == source.id) {
        Some(renamed) => called(client, &renamed.name, source.id).await,
        None => Ok(None),
    }
}

/// The disk called `name`, if it has this `id`.
async fn called(client: &AdminClient, name: &str, id: u64) -> Result<Option<DiskDetails>> {
    match client.show_disk(name).await {
        Ok(found) => Ok(Some(found).filter(|found| found.disk.id == id)),
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}
