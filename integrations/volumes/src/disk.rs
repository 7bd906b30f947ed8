//! [`Disk`]: a disk as the API shows it, and the decisions that follow from that alone.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Error, Kind, Result};
use crate::names::{self, NOBODY};
use crate::options::{FIXED, Options};
use crate::protocol::Protocol;

/// Linux takes no block that is larger than a page.
pub(crate) const BLOCK_BYTES_MAX: u64 = 4096;
/// A description has at most 1,024 bytes, which must leave room for a label's `server`.
const LABEL_BYTES_MAX: usize = 800;
/// Stands in a label for the hosts that it has no room for.
const OTHER_HOSTS: &str = "other hosts";

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Disk {
    pub(crate) name: String,
    pub(crate) size_bytes: u64,
    pub(crate) kind: String,
    pub(crate) description: String,
    pub(crate) tenant: Option<String>,
    pub(crate) policy: Value,
    pub(crate) data_centres: Vec<String>,
    pub(crate) schedule: Option<Value>,
    pub(crate) parent: Option<Value>,
    pub(crate) used_bytes: Option<u64>,
    pub(crate) access: Rules,
    /// No host may use it.
    #[serde(default)]
    pub(crate) closed: bool,
    #[serde(default)]
    pub(crate) read_only: bool,
    #[serde(default)]
    pub(crate) protected: bool,
    /// Only of the nodes that answered, in the same order each time.
    pub(crate) urls: Vec<String>,
    pub(crate) clients: Option<Vec<Client>>,
    /// A cluster of 1.0.0 has none.
    pub(crate) etag: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Rules {
    pub(crate) initiators: Vec<String>,
    #[serde(default)]
    pub(crate) ip_ranges: Vec<String>,
    #[serde(default)]
    pub(crate) exports: Vec<Value>,
    pub(crate) chap_user: Option<String>,
    #[serde(default)]
    pub(crate) has_nvme_secret: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Client {
    pub(crate) name: String,
}

/// What decides how hosts can use a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) is_share: bool,
    pub(crate) is_clustered: bool,
    pub(crate) is_read_only: bool,
}

impl Shape {
    /// Of a new disk that is no clone.
    pub(crate) fn of(options: &Options) -> Self {
        Self {
            is_share: options.is_share(),
            is_clustered: options.0.get("clustered") == Some(&json!(true)),
            is_read_only: false,
        }
    }
}

/// What the drivers keep in a disk's description, as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Label {
    /// The platform's name for it.
    pub(crate) volume: String,
    /// A hash of the request that created it, which tells a retry from a conflict.
    pub(crate) request: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fs: Option<String>,
    #[serde(default, skip_serializing_if = "Protocol::is_default")]
    pub(crate) protocol: Protocol,
    /// The disk that it was cloned from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<String>,
    /// Since 1970.
    pub(crate) created_seconds: u64,
    /// The URL at which hosts were last told to mount this share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<String>,
    /// The Docker hosts that have created or mounted it, and have not removed it since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hosts: Vec<String>,
    /// The CSI group snapshot that it is a member of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Membership>,
    /// The id of the snapshot that such a member was meant to be cloned from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_id: Option<u64>,
    /// Set before another member is deleted by itself. The group then lacks a member, but was not
    /// interrupted, so a repeated creation must not replace this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_kept: bool,
}

/// What each member of a group snapshot knows of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    pub(crate) id: String,
    /// How many members the group has when it is complete.
    pub(crate) members: usize,
    /// The cluster's id of the instant that the member shows.
    pub(crate) instant: String,
}

impl Label {
    /// Whether that changed it.
    pub(crate) fn add_host(&mut self, host: &str) -> bool {
        let has_room = json!(self).to_string().len() + host.len() < LABEL_BYTES_MAX;
        let entry = if has_room { host } else { OTHER_HOSTS };
        let is_new = !self.hosts.iter().any(|one| one == host || one == entry);
        self.hosts.extend(is_new.then(|| entry.to_owned()));
        is_new
    }
}

impl Disk {
    /// `None` for a disk that was made by hand.
    pub(crate) fn label(&self) -> Option<Label> {
        serde_json::from_str(&self.description).ok()
    }

    /// Whether a driver with `prefix` created it. A renamed copy may have the same label.
    pub(crate) fn is_created_under(&self, prefix: &str) -> bool {
        let name = self.label().map(|label| names::disk(prefix, &label.volume));
        matches!(name, Some(Ok(name)) if name == self.name)
    }

    pub(crate) fn is_share(&self) -> bool {
        self.kind == "share"
    }

    pub(crate) fn shape(&self) -> Shape {
        Shape {
            is_share: self.is_share(),
            is_clustered: self.policy["clustered"] == true,
            is_read_only: self.read_only,
        }
    }

    /// The protocol that it was created for.
    pub(crate) fn protocol(&self) -> Protocol {
        self.label().unwrap_or_default().protocol
    }

    pub(crate) fn block_bytes(&self) -> Option<u64> {
        self.policy["block_size"].as_u64()
    }

    pub(crate) fn is_bucket(&self) -> bool {
        self.kind == "bucket"
    }

    /// Whether its IP ranges or its exports admit some addresses, but not all.
    pub(crate) fn limits_addresses(&self) -> bool {
        let limits = |ranges: Vec<&str>| {
            let is_all = |range: &&str| matches!(*range, "any" | "*") || range.ends_with("/0");
            !ranges.is_empty() && !ranges.iter().any(is_all)
        };
        let exports = self.access.exports.iter();
        let clients = exports.filter_map(|one| one["clients"].as_str()).collect();
        let ranges = self.access.ip_ranges.iter().map(String::as_str).collect();
        !self.closed && (limits(ranges) || limits(clients))
    }

    /// The initiators that it is reserved for.
    pub(crate) fn holders(&self) -> Vec<&str> {
        let initiators = self.access.initiators.iter().map(String::as_str);
        initiators.filter(|name| *name != NOBODY).collect()
    }

    /// Whether it is reserved for the host of `initiator` alone, over whichever protocol.
    pub(crate) fn is_held_by(&self, initiator: &str) -> bool {
        matches!(self.holders()[..], [holder] if names::is_same_host(holder, initiator))
    }

    /// The clients that have a session; `None` if that is unknown.
    pub(crate) fn sessions(&self) -> Option<Vec<&str>> {
        let clients = self.clients.as_ref()?.iter();
        Some(clients.map(|client| client.name.as_str()).collect())
    }

    /// Whether it may be reserved for `initiator`. That must not cut off a host that uses an
    /// unmasked disk.
    pub(crate) fn check_free_for(&self, initiator: &str) -> Result<()> {
        let mut others = self.holders();
        if self.access.initiators.is_empty() {
            let unknown = || Kind::Unavailable.because("the disk's clients are unknown");
            others = self.sessions().ok_or_else(unknown)?;
        }
        others.retain(|name| *name != initiator);
        match others.is_empty() {
            true => Ok(()),
            false => Err(self.in_use_by(&others)),
        }
    }

    /// Refuses a closed share. A closed block volume is usable, because reserving it admits its host.
    pub(crate) fn check_mountable(&self) -> Result<()> {
        if !(self.closed && self.is_share()) {
            return Ok(());
        }
        Err(Kind::Refused.because(format!(
            "{0} is closed to all hosts; admit them with `hedgerow disk set {0} --export \
             RANGE,no-root-squash`",
            self.name
        )))
    }

    pub(crate) fn in_use_by(&self, initiators: &[&str]) -> Error {
        let hosts = initiators.iter();
        let hosts: Vec<&str> = hosts
            .map(|one| names::host_of(one).unwrap_or(one))
            .collect();
        Kind::InUse.because(format!("{} is in use by {}", self.name, hosts.join(", ")))
    }

    /// The URLs to try. Those at one of the `virtual_addresses` come first, since they outlive their
    /// node. Otherwise the order spreads disks over the nodes (rendezvous hashing).
    pub(crate) fn portals(
        &self,
        protocol: Protocol,
        virtual_addresses: &[IpAddr],
    ) -> Result<Vec<String>> {
        let has_chap = self.access.chap_user.is_some() && !self.access.has_nvme_secret;
        protocol.check(self.shape(), self.block_bytes(), has_chap)?;
        let scheme = if self.is_share() {
            "nfs"
        } else {
            protocol.name()
        };
        let mut urls = self.urls.clone();
        urls.retain(|url| url.starts_with(scheme));
        // A share's holder is the node that its first host asked, and serves it without a detour.
        let server = self.label().and_then(|label| label.server);
        urls.sort_by_cached_key(|url| {
            let is_virtual = address_of(url).is_some_and(|one| virtual_addresses.contains(&one));
            (!is_virtual, server.as_ref() != Some(url), names::hash(url))
        });
        if urls.is_empty() {
            let mut message = format!("no node that is up serves {} over {scheme}", self.name);
            if protocol == Protocol::Iscsi && self.access.has_nvme_secret {
                message.push_str("; it has an NVMe secret, and so needs protocol=nvme");
            } else if protocol == Protocol::Nvme {
                message.push_str("; the nodes' configuration needs the section [nvme]");
            }
            return Err(Kind::Unavailable.because(message));
        }
        Ok(urls)
    }

    /// Removes from `options` what neither this disk nor its clones can change. Fails if they would.
    pub(crate) fn take_fixed(&self, options: &mut Options) -> Result<()> {
        for field in FIXED {
            let present = match field {
                "type" if self.is_share() => json!("nfs"),
                "type" => json!(self.kind),
                "clustered" => json!(self.shape().is_clustered),
                _ => self.policy[field].clone(),
            };
            if let Some(wanted) = options.0.remove(field).filter(|wanted| *wanted != present) {
                return Err(Kind::Invalid.because(format!(
                    "{} has the {field} {present}, which cannot become {wanted}",
                    self.name
                )));
            }
        }
        Ok(())
    }
}

/// `None` if the URL has a host name.
fn address_of(url: &str) -> Option<IpAddr> {
    let authority = url.split('/').nth(2)?;
    let with_port = authority.parse().map(|socket: SocketAddr| socket.ip());
    with_port
        .or_else(|_| authority.trim_matches(['[', ']']).parse())
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(initiators: &[&str], clients: Option<&[&str]>) -> Disk {
        let client = |name: &&str| Client {
            name: (*name).into(),
        };
        let initiators = initiators.iter().map(|name| (*name).into()).collect();
        Disk {
            access: Rules {
                initiators,
                ..Rules::default()
            },
            clients: clients.map(|names| names.iter().map(client).collect()),
            ..Disk::default()
        }
    }

    #[test]
    fn a_disk_is_free_unless_another_host_holds_or_uses_it() {
        let is_free = |initiators, clients| disk(initiators, clients).check_free_for("me").is_ok();
        assert!(is_free(&[NOBODY], Some(&[])) && is_free(&["me"], Some(&["me"])));
        assert!(is_free(&[], Some(&[])));
        assert!(!is_free(&["other"], Some(&[])) && !is_free(&["me", "other"], Some(&[])));
        assert!(!is_free(&[], Some(&["10.0.0.7"])) && !is_free(&[], None));
    }

    #[test]
    fn a_name_with_the_prefix_does_not_make_a_disk_the_drivers() {
        let label = Label {
            volume: "db".into(),
            ..Label::default()
        };
        let label = json!(label).to_string();
        let is_own = |name: &str, description: &str| {
            let disk = Disk {
                name: name.into(),
                description: description.into(),
                ..Disk::default()
            };
            disk.is_created_under("csi-")
        };
        assert!(is_own("csi-db", &label));
        assert!(!is_own("csi-db", "") && !is_own("csi-db", "made by hand"));
        assert!(!is_own("csi-db-copy", &label) && !is_own("other-db", &label));
    }

    #[test]
    fn a_virtual_address_comes_first_and_then_the_recorded_server() {
        let urls =
            ["10.0.0.1:2049", "10.0.0.2", "[fd00::3]:2049"].map(|at| format!("nfs://{at}/s"));
        let addresses = ["10.0.0.1", "10.0.0.2", "fd00::3"].map(|one| one.parse().unwrap());
        for (moving, recorded) in [(0, 1), (1, 2), (2, 0), (1, 0)] {
            let label = Label {
                server: Some(urls[recorded].clone()),
                ..Label::default()
            };
            let share = Disk {
                kind: "share".into(),
                description: json!(label).to_string(),
                urls: urls.to_vec(),
                ..Disk::default()
            };
            let wanted = [moving, recorded, 3 - moving - recorded].map(|index| urls[index].clone());
            let found = share.portals(Protocol::default(), &[addresses[moving]]);
            assert_eq!(found.unwrap(), wanted);
        }
    }

    #[test]
    fn a_volume_uses_iscsi_unless_its_label_says_nvme() {
        let old = r#"{"volume":"db","request":"","created_seconds":0}"#;
        let mut disk = Disk {
            description: old.into(),
            urls: vec!["iscsi://a/db/0".into(), "nvme://a/db".into()],
            ..Disk::default()
        };
        let portals = |disk: &Disk| disk.portals(disk.protocol(), &[]);
        assert_eq!(portals(&disk).unwrap(), ["iscsi://a/db/0"]);
        assert_eq!(serde_json::to_string(&disk.label()).unwrap(), old);
        disk.description = old.replace('}', r#","protocol":"nvme"}"#);
        assert_eq!(portals(&disk).unwrap(), ["nvme://a/db"]);
        disk.urls.pop();
        assert!(portals(&disk).unwrap_err().message.contains("[nvme]"));
    }

    #[test]
    fn a_label_fits_a_description_and_forgets_no_host() {
        let mut label = Label::default();
        assert!(label.add_host("a") && !label.add_host("a"));
        for number in 0..100 {
            label.add_host(&format!("{number:080}"));
        }
        assert!(json!(label).to_string().len() < LABEL_BYTES_MAX + 2 * OTHER_HOSTS.len());
        assert_eq!(label.hosts.last().unwrap(), OTHER_HOSTS);
    }
}
