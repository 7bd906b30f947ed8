//! The JSON forms of a disk's access rules and QoS limits.

use std::fmt;

use hedgerow_protocol::{
    DiskChap, DiskEdit, EffectiveExport, HostLoginsEdit, IpRange, NvmeSecret, QosEdit, QosLimits,
    ShareSummary, TenancyReport, TlsDemand,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{invalid, nullable};
use crate::{AdminError, DiskKind, Export};

/// The only item of a list that limits nothing.
const ANY: &str = "any";

/// Who may use a disk. A host must pass every rule that is set. A disk that has a login for one
/// protocol is served over another only with a login for that one: CHAP for iSCSI, a secret for
/// NVMe/TCP, and TLS for NBD. Initiator names rule NBD out, unless the disk names its hosts too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct DiskAccess {
    /// The iSCSI initiator names and NVMe host NQNs that may use it; empty if only its other rules
    /// decide.
    pub initiators: Vec<String>,
    /// The IP ranges that may use it; empty if only its other rules decide. A disk that is open to
    /// every host has `["any"]`.
    pub ip_ranges: Vec<String>,
    /// The user that initiators log in as with CHAP.
    pub chap_user: Option<String>,
    /// The user that the target answers as in mutual CHAP.
    pub mutual_chap_user: Option<String>,
    /// A share's exports; empty if it is closed.
    pub exports: Vec<Export>,
    /// Whether NBD clients need TLS with a host's certificate.
    pub require_tls: bool,
    /// The hosts whose certificates may use NBD; empty for any host of the disk's tenant.
    pub hosts: Vec<String>,
    /// Whether NVMe hosts must prove a secret.
    pub has_nvme_secret: bool,
    /// Whether the controller can prove a secret to NVMe hosts.
    pub has_nvme_controller_secret: bool,
    /// The disk has no IP range, or the share no export, and the list shows what that amounts to.
    #[serde(skip)]
    pub is_implied: bool,
}

impl DiskAccess {
    /// Whether it has CHAP or an NVMe secret, or demands TLS.
    #[must_use]
    pub const fn has_login(&self) -> bool {
        self.chap_user.is_some() || self.has_nvme_secret || self.require_tls
    }

    /// Whether it has an initiator name, an IP range, a login or an export.
    #[must_use]
    pub fn has_rule(&self) -> bool {
        let has_ranges = !self.ip_ranges.is_empty() && !says_any(&self.ip_ranges);
        let has_exports = !self.exports.is_empty() && !self.is_implied;
        !self.initiators.is_empty() || has_ranges || self.has_login() || has_exports
    }

    /// The rules of a disk that has this report, or of a share that has this summary too.
    pub(crate) fn of(report: &TenancyReport, share: Option<&ShareSummary>, kind: DiskKind) -> Self {
        let mut access = Self::from(report);
        match share {
            _ if report.is_closed() => {}
            Some(share) => {
                let logins = report.logins();
                let exports = EffectiveExport::all_of(&share.exports, &share.extensions);
                let export = |one: EffectiveExport| Export {
                    insecure: Some(!one.is_secure),
                    ..Export::from(one.rule).demanding(&logins.of_export(one.rule.range))
                };
                access.exports = exports.into_iter().flatten().map(export).collect();
                access.is_implied = share.exports.is_empty();
            }
            None if kind == DiskKind::Block && !access.has_rule() => {
                (access.ip_ranges, access.is_implied) = (vec![ANY.into()], true);
            }
            None => {}
        }
        access
    }

    /// These rules without what is only implied: those that a copy inherits. A share that has IP
    /// ranges keeps its implied export, which says what those hosts may do.
    #[must_use]
    pub fn named(&self) -> Self {
        match self.has_rule() {
            true => self.clone(),
            false => Self::default(),
        }
    }
}

impl From<&TenancyReport> for DiskAccess {
    fn from(report: &TenancyReport) -> Self {
        let logins = report.logins();
        Self {
            require_tls: logins.nbd != TlsDemand::None,
            hosts: logins.nbd.hosts().to_vec(),
            has_nvme_secret: logins.nvme_secret.is_some(),
            has_nvme_controller_secret: logins.nvme_controller_secret.is_some(),
            initiators: report.initiators.clone(),
            ip_ranges: report.ip_ranges.iter().map(IpRange::to_string).collect(),
            chap_user: report.chap_user.clone(),
            mutual_chap_user: report.mutual_chap_user.clone(),
            exports: Vec::new(),
            is_implied: false,
        }
    }
}

/// The access rules of a disk that are to be set. A list replaces the present one, and `["any"]`
/// lifts its limit. An empty list admits no host: it closes the disk, or is refused if another rule
/// would remain. A disk that loses its last rule or login is closed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskAccessChange {
    /// The iSCSI initiator names and NVMe host NQNs that may use it; `["any"]` for any.
    #[schema(max_items = 64)]
    pub initiators: Option<Vec<String>>,
    /// The addresses or ranges that may use it, such as `10.0.0.0/24`; `["any"]` for any.
    #[schema(max_items = 32)]
    pub ip_ranges: Option<Vec<String>>,
    /// What initiators must prove; `null` turns CHAP and mutual CHAP off.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<ChapLogin>)]
    pub chap: Option<Option<ChapLogin>>,
    /// What the target proves to initiators; `null` turns mutual CHAP off.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<ChapLogin>)]
    pub mutual_chap: Option<Option<ChapLogin>>,
    /// A share's exports. An empty list closes the share.
    #[schema(max_items = 32)]
    pub exports: Option<Vec<Export>>,
    /// Whether NBD clients need TLS with a host's certificate. `false` removes the hosts too.
    pub require_tls: Option<bool>,
    /// The hosts whose certificates may use NBD; `["any"]` for any host of the disk's tenant. A name
    /// turns `require_tls` on, and so does `any`.
    #[schema(max_items = 64)]
    pub hosts: Option<Vec<String>>,
    /// What NVMe hosts must prove, as `nvme gen-dhchap-key` prints it; `null` removes both NVMe
    /// secrets. No answer shows it.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<String>, max_length = 255, write_only)]
    pub nvme_secret: Option<Option<NvmeSecret>>,
    /// What the controller proves to NVMe hosts, in the same form; `null` removes it.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<String>, max_length = 255, write_only)]
    pub nvme_controller_secret: Option<Option<NvmeSecret>>,
}

fn is_empty<T>(list: Option<&Vec<T>>) -> bool {
    list.is_some_and(Vec::is_empty)
}

fn says_any(list: &[String]) -> bool {
    matches!(list, [only] if only.eq_ignore_ascii_case(ANY))
}

impl DiskAccessChange {
    /// Refuses an empty list that the same request contradicts. A template makes such a list of an
    /// empty group of hosts. Returns whether there is one.
    fn check_empty_lists(&self) -> Result<bool, AdminError> {
        if is_empty(self.hosts.as_ref()) && self.require_tls != Some(false) {
            return Err(invalid(
                "the list of hosts is empty, which admits no host: name the hosts, or say `any` \
                 for every host of the disk's tenant",
            ));
        }
        let lists = [
            ("initiators", self.initiators.as_ref().map(Vec::len)),
            ("IP ranges", self.ip_ranges.as_ref().map(Vec::len)),
            ("exports", self.exports.as_ref().map(Vec::len)),
        ];
        let empty = lists.iter().find(|(_, length)| *length == Some(0));
        let filled = lists.iter().find(|(_, length)| *length > Some(0));
        match empty.zip(filled) {
            Some(((empty, _), (filled, _))) => Err(invalid(format!(
                "the list of {empty} is empty, which admits no host, but that of {filled} admits \
                 some: fill the empty list, or leave it out"
            ))),
            None => Ok(empty.is_some()),
        }
    }

    /// Takes out the logins beyond CHAP.
    fn take_logins(&mut self) -> Result<HostLoginsEdit, AdminError> {
        let mut logins = HostLoginsEdit::default();
        (logins.require_tls, logins.hosts) = (self.require_tls, self.hosts.take());
        if let Some(hosts) = logins.hosts.as_mut().filter(|hosts| !hosts.is_empty()) {
            if self.require_tls == Some(false) {
                return Err(invalid(
                    "hosts are known by their certificates, so they need TLS",
                ));
            }
            logins.require_tls = Some(true);
            if says_any(hosts) {
                hosts.clear();
            }
        }
        logins.nvme_secret = self.nvme_secret.take().into();
        logins.nvme_controller_secret = self.nvme_controller_secret.take().into();
        logins.exports = Export::demands(self.exports.as_deref().unwrap_or_default())?;
        Ok(logins)
    }

    /// An edit that sets these rules and nothing else.
    pub(crate) fn into_edit(mut self) -> Result<DiskEdit, AdminError> {
        let has_empty_list = self.check_empty_lists()?;
        let logins = self.take_logins()?;
        let mut opens = false;
        for list in [&mut self.initiators, &mut self.ip_ranges]
            .into_iter()
            .flatten()
        {
            if says_any(list) {
                list.clear();
                opens = true;
            }
        }
        let parse = |texts: Vec<String>| -> Result<Vec<IpRange>, String> {
            texts.iter().map(|text| text.parse()).collect()
        };
        let chap = |login: Option<ChapLogin>| {
            login.map(|ChapLogin { user, secret }| DiskChap { user, secret })
        };
        let mut edit = DiskEdit {
            initiators: self.initiators,
            ip_ranges: self.ip_ranges.map(parse).transpose().map_err(invalid)?,
            chap: self.chap.map(chap).into(),
            mutual_chap: self.mutual_chap.map(chap).into(),
            ..DiskEdit::default()
        };
        edit.set_opens_on_purpose(opens);
        if has_empty_list {
            (edit.extensions).set(hedgerow_protocol::TAG_CLOSED, Vec::new());
        }
        if let Some(exports) = &self.exports {
            Export::replace_all(&mut edit, exports)?;
        }
        edit.set_logins(&logins);
        Ok(edit)
    }
}

/// A CHAP user and its secret.
#[derive(Clone, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChapLogin {
    /// The user.
    #[schema(pattern = "^[!-~]{1,223}$")]
    pub user: String,
    /// The secret, of 12 to 255 bytes. No answer shows it.
    #[schema(max_length = 255, write_only)]
    pub secret: String,
}

impl fmt::Debug for ChapLogin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("ChapLogin"))
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Limits on the reads and writes of one disk or tenant together; `null` is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Qos {
    /// Requests a second.
    pub max_iops: Option<u64>,
    /// Bytes a second.
    pub max_bytes_per_second: Option<u64>,
}

impl From<QosLimits> for Qos {
    fn from(limits: QosLimits) -> Self {
        Self {
            max_iops: limits.iops,
            max_bytes_per_second: limits.bytes_per_second,
        }
    }
}

/// The QoS limits that are to be set; `null` removes a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QosChange {
    /// Requests a second, 10 to 2^40.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>, minimum = 10, maximum = 1099511627776_u64)]
    pub max_iops: Option<Option<u64>>,
    /// Bytes a second, 1 MiB to 1 TiB.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>, minimum = 1048576, maximum = 1099511627776_u64)]
    pub max_bytes_per_second: Option<Option<u64>>,
}

impl From<QosChange> for QosEdit {
    fn from(change: QosChange) -> Self {
        Self {
            iops: change.max_iops.into(),
            bytes_per_second: change.max_bytes_per_second.into(),
        }
    }
}
