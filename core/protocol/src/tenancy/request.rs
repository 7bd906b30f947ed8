//! Operators' requests on tenants, classes and disks, and how the audit log describes them.

use hedgerow_env::{TenantId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::{
    ClassEdit, ClassRecord, CopiesReport, DiskEdit, DiskRange, DiskReport, Edit, FormerAccess,
    PolicyEdit, QosEdit, TenantEdit, TenantReport, UsagePage, UsageQuery,
};

/// A request of an operator or a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyRequest {
    /// Every tenant.
    ListTenants,
    /// One tenant.
    ShowTenant {
        /// Its name.
        name: String,
    },
    /// Create a tenant.
    CreateTenant {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// Its name.
        name: String,
        /// Its settings.
        edit: TenantEdit,
    },
    /// Change a tenant, unless it has changed since the requester read it.
    SetTenant {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        tenant: TenantId,
        /// The revision that the requester saw.
        revision: u64,
        /// What to change.
        edit: TenantEdit,
    },
    /// Delete a tenant that owns no disk. Done if it is gone.
    DeleteTenant {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        tenant: TenantId,
    },
    /// Every class: the built-in ones, then the others by name.
    ListClasses,
    /// Create a class.
    CreateClass {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// Its name.
        name: String,
        /// Where it differs from the default policy.
        edit: ClassEdit,
    },
    /// Change a class, unless it has changed since the requester read it.
    SetClass {
        /// Its name.
        name: String,
        /// The nonce that the requester saw.
        nonce: u64,
        /// The revision that the requester saw.
        revision: u64,
        /// What to change.
        edit: ClassEdit,
    },
    /// Delete a class. Done if it is gone.
    DeleteClass {
        /// Its name.
        name: String,
        /// The nonce that the requester saw.
        nonce: u64,
    },
    /// Create a disk.
    CreateDisk {
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// Its name.
        name: String,
        /// Its size in bytes.
        size_bytes: u64,
        /// Its settings.
        edit: Box<DiskEdit>,
    },
    /// Change a disk, unless it has changed since the requester read it.
    ChangeDisk {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
        /// The revision that the requester saw.
        revision: u64,
        /// What to change.
        edit: Box<DiskEdit>,
    },
    /// Delete a disk unless it is attached. Done if it is gone.
    DeleteUnattachedDisk {
        /// Its name.
        name: String,
        /// The id that the requester saw.
        disk: VirtualDiskId,
    },
    /// One page of the disks.
    PageDisks {
        /// Which.
        range: DiskRange,
        /// Only those of the tenant of this name.
        tenant: Option<String>,
    },
    /// Where the copies of a disk are.
    LocateDisk {
        /// Its name.
        name: String,
    },
    /// One page of what tenants have used. Since protocol version 28.
    Usage(UsageQuery),
}

/// The answer to a [`TenancyRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyReply {
    /// To a deletion.
    Done,
    /// One tenant.
    Tenant(Box<TenantReport>),
    /// Tenants, by name.
    Tenants(Vec<TenantReport>),
    /// One class.
    Class(Box<ClassRecord>),
    /// Classes.
    Classes(Vec<ClassRecord>),
    /// One disk.
    Disk(Box<DiskReport>),
    /// To `PageDisks`.
    Page {
        /// The disks of this page.
        disks: Vec<DiskReport>,
        /// How many match, on all pages together.
        total: u64,
        /// Whether another page follows.
        has_more: bool,
    },
    /// To `LocateDisk`.
    Copies(CopiesReport),
    /// To `Usage`.
    Usage(Box<UsagePage>),
}

impl TenancyRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::ListTenants
                | Self::ShowTenant { .. }
                | Self::ListClasses
                | Self::PageDisks { .. }
                | Self::LocateDisk { .. }
                | Self::Usage(_)
        )
    }

    /// Whether it changes a tenant or a class, rather than a disk or nothing.
    #[must_use]
    pub const fn changes_tenants_or_classes(&self) -> bool {
        !self.is_read_only()
            && !matches!(
                self,
                Self::CreateDisk { .. }
                    | Self::ChangeDisk { .. }
                    | Self::DeleteUnattachedDisk { .. }
            )
    }

    /// Its action, its target and its parameters, for the audit log. They contain no secret, and
    /// are as long as the requester made them.
    #[must_use]
    pub fn describe(&self) -> (&'static str, String, Vec<(String, String)>) {
        let none = Parameters::default();
        let (action, target, parameters): (_, &str, _) = match self {
            Self::ListTenants => ("tenant.list", "", none),
            Self::ShowTenant { name } => ("tenant.show", name, none),
            Self::CreateTenant { name, edit, .. } => ("tenant.create", name, none.tenant(edit)),
            Self::SetTenant { name, edit, .. } => {
                let action = match edit.terms().and_then(|terms| terms.is_suspended) {
                    Some(true) => "tenant.suspend",
                    Some(false) => "tenant.resume",
                    None => "tenant.set",
                };
                (action, name, none.tenant(edit))
            }
            Self::Usage(query) => ("tenant.usage", query.name.as_deref().unwrap_or(""), none),
            Self::DeleteTenant { name, .. } => ("tenant.delete", name, none),
            Self::ListClasses => ("class.list", "", none),
            Self::CreateClass { name, edit, .. } => ("class.create", name, none.class(edit)),
            Self::SetClass { name, edit, .. } => ("class.set", name, none.class(edit)),
            Self::DeleteClass { name, .. } => ("class.delete", name, none),
            Self::CreateDisk {
                name,
                size_bytes,
                edit,
                ..
            } => {
                let parameters = (none.given("type", edit.share().map(|_| "nfs")))
                    .given("size_bytes", Some(size_bytes))
                    .disk(edit);
                ("disk.create", name, parameters)
            }
            Self::ChangeDisk { name, edit, .. } => ("disk.set", name, none.disk(edit)),
            Self::DeleteUnattachedDisk { name, .. } => ("disk.delete", name, none),
            Self::PageDisks { .. } => ("disk.list", "", none),
            Self::LocateDisk { name } => ("disk.show", name, none),
        };
        (action, target.to_owned(), parameters.0)
    }
}

/// The settings that a request gives, as text.
#[derive(Default)]
struct Parameters(Vec<(String, String)>);

impl Parameters {
    fn given(mut self, key: &str, value: Option<impl ToString>) -> Self {
        let pair = value.map(|value| (key.to_owned(), value.to_string()));
        self.0.extend(pair);
        self
    }

    fn edited<T>(self, key: &str, edit: &Edit<T>, text: impl Fn(&T) -> String) -> Self {
        match edit {
            Edit::Keep => self,
            Edit::Clear => self.given(key, Some("none")),
            Edit::Set(value) => self.given(key, Some(text(value))),
        }
    }

    fn list<T: ToString>(self, key: &str, items: Option<&[T]>) -> Self {
        let texts = items.map(|items| items.iter().map(T::to_string).collect::<Vec<_>>());
        self.given(key, texts.map(|texts| texts.join(",")))
    }

    fn tenant(self, edit: &TenantEdit) -> Self {
        let terms = edit.terms().unwrap_or_default();
        self.edited("quota_bytes", &edit.quota_bytes, u64::to_string)
            .limits(&terms.limits)
            .list("classes", terms.classes.as_deref())
            .given("quota_counts_snapshots", edit.counts_snapshots())
            .list("proxies", edit.proxies.as_deref())
            .given("description", edit.description.as_ref())
    }

    fn class(self, edit: &ClassEdit) -> Self {
        self.policy(&edit.policy, &edit.qos)
            .services(&edit.services())
            .options(&edit.extensions)
            .given("erasure", edit.erasure().scheme_name())
            .given("erasure_after_seconds", edit.erasure().after_seconds)
            .given("description", edit.description.as_ref())
    }

    fn disk(self, edit: &DiskEdit) -> Self {
        let exports = edit.share().and_then(|share| share.exports);
        let exports = exports.map(|all| Vec::from_iter(all.iter().map(ToString::to_string)));
        let scsi = edit.scsi().unwrap_or_default();
        let threshold = &scsi.space_threshold_percent;
        let says = |former: FormerAccess| (edit.former_access() == former).then_some(true);
        self.edited("tenant", &edit.tenant, String::clone)
            .given("keep_access", says(FormerAccess::Keep))
            .given("drop_access", says(FormerAccess::Drop))
            .edited("class", &edit.class, String::clone)
            .policy(&edit.policy, &edit.qos)
            .services(&edit.services())
            .options(&edit.extensions)
            .given("erasure", edit.erasure().scheme_name())
            .given("erasure_after_seconds", edit.erasure().after_seconds)
            .given("protected", edit.protected)
            .given("clustered", scsi.is_clustered().then_some(true))
            .given("csv", scsi.csv.then_some(true))
            .given("rdm", scsi.rdm)
            .edited("space_threshold_percent", threshold, u8::to_string)
            .edited("chap_user", &edit.chap, |chap| chap.user.clone())
            .edited("mutual_chap_user", &edit.mutual_chap, |chap| {
                chap.user.clone()
            })
            .list("data_centres", edit.data_centres.as_deref())
            .list("ip_ranges", edit.ip_ranges.as_deref())
            .given("exports", exports.map(|texts| texts.join(" ")))
            .logins(&edit.logins().unwrap_or_default())
            .list("initiators", edit.initiators.as_deref())
            .given("description", edit.description.as_ref())
    }

    fn logins(self, edit: &crate::HostLoginsEdit) -> Self {
        let demand = |(range, demand): &(Option<crate::IpRange>, crate::TlsDemand)| {
            let range = range.map_or_else(|| "*".into(), |range| range.to_string());
            let hosts = String::from_iter(demand.hosts().iter().map(|it| format!(",host={it}")));
            let mode = if *demand == crate::TlsDemand::Tls {
                "tls"
            } else {
                "mtls"
            };
            format!("{range},{mode}{hosts}")
        };
        let demands = Vec::from_iter(edit.exports.iter().map(demand)).join(" ");
        let controller = &edit.nvme_controller_secret;
        self.given("require_tls", edit.require_tls)
            .list("hosts", edit.hosts.as_deref())
            .edited("nvme_secret", &edit.nvme_secret, |_| "set".into())
            .edited("nvme_controller_secret", controller, |_| "set".into())
            .given("exports_tls", Some(demands).filter(|it| !it.is_empty()))
    }

    fn options(self, request: &crate::Extensions) -> Self {
        (request.asked_options()).fold(self, |all, (key, text)| all.given(key, Some(text)))
    }

    fn services(self, services: &crate::ServicesEdit) -> Self {
        let cipher = services.encryption.map(|cipher| format!("{cipher:?}"));
        self.given("deduplication", services.deduplication)
            .given("encryption", cipher.map(|name| name.to_lowercase()))
            .given("client_cache", services.client_cache)
    }

    fn policy(self, policy: &PolicyEdit, qos: &QosEdit) -> Self {
        use crate::{PlacementRule, Residence};
        let placement = policy.placement.map(|rule| match rule {
            PlacementRule::Agnostic => "agnostic",
            PlacementRule::RackAware => "rack-aware",
            PlacementRule::DataCentreAware => "data-centre-aware",
        });
        let residence = policy.residence.map(Residence::name);
        self.given("replication_factor", policy.replication_factor)
            .given("placement", placement)
            .given("residence", residence)
            .given("compression", policy.compression)
            .given("block_size", policy.block_size)
            .limits(qos)
    }

    fn limits(self, qos: &QosEdit) -> Self {
        let bandwidth = &qos.bytes_per_second;
        self.edited("max_iops", &qos.iops, u64::to_string).edited(
            "max_bytes_per_second",
            bandwidth,
            u64::to_string,
        )
    }
}
