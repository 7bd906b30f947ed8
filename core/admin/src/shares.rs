//! File shares: their JSON forms, and changes to their exports.
//!
//! A share is created and changed as a disk is. Invariants: exports never turn a new block disk into
//! a share; a share's first export replaces the implied one; removing the last export closes it.

use std::fmt;
use std::str::FromStr;

use hedgerow_protocol::{
    ANONYMOUS_ID, DiskEdit, ExportDemands, ExportRanges, ExportRule, ExportRules, IpRange,
    ShareEdit, ShareSummary, TAG_INSECURE_EXPORTS, TAG_SECURE_EXPORTS, TlsDemand,
};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::{
    AdminClient, AdminError, Disk, DiskAccessChange, DiskChange, DiskDetails, DiskKind, ErrorCode,
};

/// The `clients` of an export for every address.
const EVERY_CLIENT: &str = "*";
/// The port that `mount` assumes.
const NFS_PORT: &str = "2049";

/// What a new disk is for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DiskType {
    /// A block device, for iSCSI, NVMe/TCP and NBD.
    #[default]
    Block,
    /// A file share.
    Nfs,
}

impl DiskType {
    /// Makes `edit` create a disk of this type.
    pub(crate) fn apply(self, edit: &mut DiskEdit, awaits_restore: bool) -> Result<(), AdminError> {
        let exports = edit.share().and_then(|share| share.exports);
        match (self, exports) {
            (Self::Nfs, exports) => edit.set_share(&ShareEdit {
                exports,
                awaits_restore,
            }),
            (Self::Block, None) => {}
            (Self::Block, Some(exports)) if exports.is_empty() => {
                edit.extensions.remove(hedgerow_protocol::TAG_SHARE_EDIT);
            }
            (Self::Block, Some(_)) => {
                return Err(invalid("only a disk of the type nfs has exports".into()));
            }
        }
        Ok(())
    }
}

/// Who is treated as the anonymous user: `root` (the default), `all` or `none`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Squash {
    /// Nobody.
    None,
    /// User 0 and group 0.
    #[default]
    Root,
    /// Everybody.
    All,
}

/// What some clients may do with a share. The export with the narrowest range applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Export {
    /// An address, a range, or `*` for all. A request may say `any` for `*`.
    #[schema(example = "10.0.0.0/24")]
    pub clients: String,
    /// Whether they may only read.
    #[serde(default)]
    pub read_only: bool,
    /// Which of their users are anonymous.
    #[serde(default)]
    pub squash: Squash,
    /// The anonymous user; 65534 by default.
    #[serde(default = "anonymous_id")]
    #[schema(format = Int64, maximum = 4294967294_u64)]
    pub anonymous_uid: u32,
    /// The anonymous group; 65534 by default.
    #[serde(default = "anonymous_id")]
    #[schema(format = Int64, maximum = 4294967294_u64)]
    pub anonymous_gid: u32,
    /// Whether they may call from source ports above 1023, as every user of a host can. If a request
    /// leaves it out, an export for the same range keeps its value, and a new export is not insecure.
    /// An export with `mutual` TLS takes any port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub insecure: Option<bool>,
    /// What their connections need. An export that needs TLS is served over NFSv4 only.
    #[serde(default, skip_serializing_if = "ExportTls::is_optional")]
    pub tls: ExportTls,
    /// With `mutual`, the hosts whose certificates may use it. Leave it out for any host of the
    /// share's tenant.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "some_hosts"
    )]
    #[schema(min_items = 1, max_items = 64)]
    pub hosts: Vec<String>,
}

/// Refuses an empty list, which would admit more hosts than a list of one.
fn some_hosts<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<String>, D::Error> {
    let hosts = Vec::<String>::deserialize(field)?;
    match hosts.is_empty() {
        true => Err(serde::de::Error::custom(
            "an export's list of hosts is empty: name the hosts, or leave the list out",
        )),
        false => Ok(hosts),
    }
}

/// Whether an export needs TLS: `optional` (the default), `required`, or `mutual` with a host's
/// certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ExportTls {
    /// A client may use it or not.
    #[default]
    Optional,
    /// `xprtsec=tls` or `xprtsec=mtls`.
    Required,
    /// `xprtsec=mtls`.
    Mutual,
}

impl ExportTls {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    fn is_optional(&self) -> bool {
        *self == Self::Optional
    }

    /// The option of an export that asks for it, which is also Linux's value of `xprtsec`.
    #[must_use]
    pub const fn option(self) -> Option<&'static str> {
        match self {
            Self::Optional => None,
            Self::Required => Some("tls"),
            Self::Mutual => Some("mtls"),
        }
    }
}

const fn anonymous_id() -> u32 {
    ANONYMOUS_ID
}

fn invalid(message: String) -> AdminError {
    AdminError::new(ErrorCode::Invalid, message)
}

/// `None` for every address.
fn range(clients: &str) -> Result<Option<IpRange>, String> {
    match clients.trim() {
        every if every == EVERY_CLIENT || every.eq_ignore_ascii_case("any") => Ok(None),
        range => range.parse().map(Some),
    }
}

impl Export {
    fn rule(&self) -> Result<ExportRule, String> {
        Ok(ExportRule {
            range: range(&self.clients)?,
            is_read_only: self.read_only,
            squash: match self.squash {
                Squash::None => hedgerow_protocol::Squash::None,
                Squash::Root => hedgerow_protocol::Squash::Root,
                Squash::All => hedgerow_protocol::Squash::All,
            },
            anonymous_uid: self.anonymous_uid,
            anonymous_gid: self.anonymous_gid,
        })
    }

    /// This export with `demand`.
    pub(crate) fn demanding(self, demand: &TlsDemand) -> Self {
        let tls = match demand {
            TlsDemand::None => ExportTls::Optional,
            TlsDemand::Tls => ExportTls::Required,
            TlsDemand::Mutual(_) => ExportTls::Mutual,
        };
        let hosts = demand.hosts().to_vec();
        Self { tls, hosts, ..self }
    }

    fn demand(&self) -> Result<TlsDemand, String> {
        (self.hosts.iter()).try_for_each(|name| hedgerow_protocol::check_host_name(name))?;
        match (self.tls, self.hosts.is_empty()) {
            (ExportTls::Optional, true) => Ok(TlsDemand::None),
            (ExportTls::Required, true) => Ok(TlsDemand::Tls),
            (ExportTls::Required, false) => {
                Err("an export that names hosts needs mutual TLS".into())
            }
            (ExportTls::Optional | ExportTls::Mutual, _) => Ok(TlsDemand::mutual(&self.hosts)),
        }
    }

    /// What those of `exports` demand that need TLS.
    pub(crate) fn demands(exports: &[Self]) -> Result<ExportDemands, AdminError> {
        let demand = |one: &Self| Ok((range(&one.clients)?, one.demand()?));
        let demands: Result<ExportDemands, String> = exports.iter().map(demand).collect();
        let mut demands = demands.map_err(invalid)?;
        demands.retain(|(_, demand)| *demand != TlsDemand::None);
        Ok(demands)
    }

    /// Makes `edit` replace a share's exports by `exports`.
    pub(crate) fn replace_all(edit: &mut DiskEdit, exports: &[Self]) -> Result<(), AdminError> {
        let rules: Result<_, _> = exports.iter().map(Self::rule).collect();
        let rules = ExportRules(rules.map_err(invalid)?);
        rules.check().map_err(invalid)?;
        for (tag, insecure) in [(TAG_SECURE_EXPORTS, false), (TAG_INSECURE_EXPORTS, true)] {
            let all = exports.iter().zip(&rules.0);
            let said = all.filter(|(export, _)| export.insecure == Some(insecure));
            let ranges = ExportRanges(said.map(|(_, rule)| rule.range).collect());
            if !ranges.0.is_empty() {
                ranges.write(&mut edit.extensions, tag);
            }
        }
        edit.set_share(&ShareEdit {
            exports: Some(rules.0),
            ..ShareEdit::default()
        });
        Ok(())
    }

    /// Whether every user of its hosts can claim to be any other user.
    #[must_use]
    pub fn trusts_any_account(&self) -> bool {
        self.insecure == Some(true) && self.tls != ExportTls::Mutual
    }
}

impl From<ExportRule> for Export {
    fn from(rule: ExportRule) -> Self {
        Self {
            clients: (rule.range).map_or_else(|| EVERY_CLIENT.into(), |range| range.to_string()),
            read_only: rule.is_read_only,
            squash: match rule.squash {
                hedgerow_protocol::Squash::None => Squash::None,
                hedgerow_protocol::Squash::Root => Squash::Root,
                hedgerow_protocol::Squash::All => Squash::All,
            },
            anonymous_uid: rule.anonymous_uid,
            anonymous_gid: rule.anonymous_gid,
            insecure: None,
            tls: ExportTls::Optional,
            hosts: Vec::new(),
        }
    }
}

/// Reads the text of an [`ExportRule`], such as `10.0.0.0/24,ro`, with the further options `secure`,
/// `insecure`, `tls`, `mtls` and `host=NAME`.
impl FromStr for Export {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut tls, mut hosts, mut others) = (None, Vec::new(), Vec::new());
        let mut insecure = None;
        for (position, part) in text.split(',').map(str::trim).enumerate() {
            // The spelling of exports(5) is accepted too.
            let mode = part.strip_prefix("xprtsec=").unwrap_or(part);
            let mut modes = [ExportTls::Required, ExportTls::Mutual].into_iter();
            match (
                modes.find(|it| it.option() == Some(mode)),
                part.strip_prefix("host="),
            ) {
                _ if position == 0 => others.push(part),
                _ if part == "secure" || part == "insecure" => {
                    if insecure.replace(part == "insecure").is_some() {
                        return Err("an export gives secure or insecure twice".into());
                    }
                }
                (Some(_), _) if tls.is_some() => {
                    return Err("an export gives tls or mtls twice".into());
                }
                (Some(mode), _) => tls = Some(mode),
                (None, Some(name)) => hosts.push(name.to_owned()),
                (None, None) => others.push(part),
            }
        }
        let (tls, rule) = (
            tls.unwrap_or_default(),
            others.join(",").parse::<ExportRule>()?,
        );
        let demand = Self {
            tls,
            hosts,
            ..rule.into()
        }
        .demand()?;
        Ok(Self {
            insecure,
            ..Self::from(rule).demanding(&demand)
        })
    }
}

impl fmt::Display for Export {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rule() {
            Ok(rule) => rule.fmt(formatter)?,
            Err(_) => self.clients.fmt(formatter)?,
        }
        if self.insecure == Some(true) {
            formatter.write_str(",insecure")?;
        }
        if let Some(option) = self.tls.option() {
            write!(formatter, ",{option}")?;
        }
        (self.hosts.iter()).try_for_each(|name| write!(formatter, ",host={name}"))
    }
}

/// What only a share has. Its figures may be a few seconds old.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ShareDetails {
    /// What counts against its size, as `df` shows it.
    pub used_bytes: Option<u64>,
    /// Its files and directories.
    pub files: Option<u64>,
    /// Whether it is being restored, and so not served.
    pub restoring: bool,
    /// How Linux mounts it from the first of its `urls`; `null` if no node serves it.
    pub mount_command: Option<String>,
}

impl ShareDetails {
    pub(crate) fn new(summary: &ShareSummary, urls: &[String], exports: &[Export]) -> Self {
        let needs = |tls| exports.iter().any(|one| one.tls == tls);
        let modes = [ExportTls::Mutual, ExportTls::Required];
        // The strongest demand passes every export.
        let tls = modes.into_iter().find(|it| needs(*it)).unwrap_or_default();
        Self {
            used_bytes: summary.usage.map(|usage| usage.used_bytes),
            files: summary.usage.map(|usage| usage.files),
            restoring: summary.is_restoring,
            mount_command: urls.iter().find_map(|url| mount_command_over(url, tls)),
        }
    }
}

/// The shell command with which Linux mounts `nfs://HOST:PORT/NAME`; `None` for any other URL.
#[must_use]
pub fn mount_command(url: &str) -> Option<String> {
    mount_command_over(url, ExportTls::Optional)
}

fn mount_command_over(url: &str, tls: ExportTls) -> Option<String> {
    let (address, name) = url.strip_prefix("nfs://")?.split_once('/')?;
    let (host, port) = address.rsplit_once(':')?;
    let mut options = Vec::from_iter(tls.option().map(|it| format!("xprtsec={it}")));
    if port != NFS_PORT {
        options.push(format!("port={}", port.parse::<u16>().ok()?));
    }
    let options = match options.is_empty() {
        true => String::new(),
        false => format!(" -o {}", options.join(",")),
    };
    let [source, target] = [format!("{host}:/{name}"), format!("/mnt/{name}")].map(quoted);
    Some(format!("mount -t nfs{options} {source} {target}"))
}

fn quoted(word: String) -> String {
    match (word.chars()).all(|c| c.is_ascii_alphanumeric() || "-_.:/".contains(c)) {
        true => word,
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

impl Disk {
    /// Whether some node serves it over NFS. [`DiskDetails::kind`] says if it is a share.
    #[must_use]
    pub fn has_nfs_url(&self) -> bool {
        self.urls.iter().any(|url| url.starts_with("nfs://"))
    }
}

impl DiskDetails {
    /// The share's part.
    ///
    /// # Errors
    /// `Invalid` if the disk is not a share.
    pub fn as_share(&self) -> Result<&ShareDetails, AdminError> {
        let name = &self.disk.name;
        let problem = || invalid(format!("{name} is not a share, so it has no exports"));
        self.share.as_ref().ok_or_else(problem)
    }
}

impl AdminClient {
    /// Whether `disk` is a share. The cluster is asked only if no node serves it.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn is_share(&self, disk: &Disk) -> Result<bool, AdminError> {
        if !disk.urls.is_empty() {
            return Ok(disk.has_nfs_url());
        }
        let details = self.show_disk(&disk.name).await?;
        Ok(details.disk.id == disk.id && details.kind == DiskKind::Share)
    }

    /// Refuses to treat a share as an image, as [`AdminClient::refuse_bucket`] does a bucket.
    ///
    /// # Errors
    /// `Invalid` if `disk` is a share, or as [`AdminClient::is_share`].
    pub async fn refuse_share(&self, disk: &Disk, what: &str) -> Result<(), AdminError> {
        if self.is_share(disk).await? {
            let name = &disk.name;
            return Err(invalid(format!(
                "{name} is a share, which cannot be {what}: mount it and copy its files"
            )));
        }
        Ok(())
    }

    /// Adds exports to a share. Each replaces the one for the same range, and the first replaces the
    /// implied one.
    ///
    /// # Errors
    /// As [`AdminClient::change_disk`].
    pub async fn add_exports(
        &self,
        seen: &DiskDetails,
        added: Vec<Export>,
    ) -> Result<DiskDetails, AdminError> {
        seen.as_share()?;
        let is_replaced =
            |old: &Export| (added.iter()).any(|new| range(&new.clients) == range(&old.clients));
        let mut exports = seen.access.exports.clone();
        exports.retain(|old| !is_replaced(old) && !seen.access.is_implied);
        let ends_implied = seen.access.is_implied && !seen.access.exports.iter().any(is_replaced);
        exports.extend(added);
        let changed = self.set_exports(seen, exports).await?;
        let warning = "its first export has replaced the export `*`, so other hosts are refused";
        let warning = ends_implied.then(|| format!("{}: {warning}", seen.disk.name));
        Ok(changed.with_warnings(Vec::from_iter(warning)))
    }

    /// Removes the exports for these `clients` from a share. Removing the last one closes it.
    ///
    /// # Errors
    /// `NotFound` if one is not there, or as [`AdminClient::change_disk`].
    pub async fn remove_exports(
        &self,
        seen: &DiskDetails,
        clients: &[String],
    ) -> Result<DiskDetails, AdminError> {
        seen.as_share()?;
        let (name, mut exports) = (&seen.disk.name, seen.access.exports.clone());
        for removed in clients {
            let removed_range = Ok(range(removed).map_err(invalid)?);
            let is_removed = |export: &Export| range(&export.clients) == removed_range;
            if !seen.access.exports.iter().any(is_removed) {
                let message = format!("{name} has no export for {removed}");
                return Err(AdminError::new(ErrorCode::NotFound, message));
            }
            exports.retain(|export| !is_removed(export));
        }
        self.set_exports(seen, exports).await
    }

    async fn set_exports(
        &self,
        seen: &DiskDetails,
        exports: Vec<Export>,
    ) -> Result<DiskDetails, AdminError> {
        let change = DiskChange {
            access: DiskAccessChange {
                exports: Some(exports),
                ..DiskAccessChange::default()
            },
            ..DiskChange::default()
        };
        self.change_disk(seen, change).await
    }
}
