//! Warns of access rules with which no host can connect, and of the hosts that new rules cut off.
//!
//! Does not: refuse such rules. Logins are set one at a time, and a restore keeps those of its
//! original also in a cluster that cannot serve them.

use std::net::IpAddr;

use hedgerow_protocol::{
    AccessRules, DiskEntry, DiskReport, IpRange, Policy, TlsDemand, is_unfinished,
};
use hedgerow_proxy::NOBODY;

/// The hosts that one warning names.
const HOSTS_NAMED_MAX: usize = 8;
/// The largest blocks that the NVMe/TCP gateway serves.
const NVME_BLOCK_BYTES_MAX: u32 = 4096;
const NO_TLS: &str = "the cluster runs without TLS";

/// What the nodes offer a disk's hosts.
#[derive(Clone, Copy)]
pub(super) struct Offer<'a> {
    /// The disk's URLs; `None` if some node has not answered.
    pub(super) urls: Option<&'a [String]>,
    /// This node has a certificate to show hosts.
    pub(super) has_tls: bool,
}

pub(super) fn is_nqn(name: &str) -> bool {
    name.to_ascii_lowercase().starts_with("nqn.")
}

/// Says why the hosts that the disk's rules name cannot connect. A closed disk has its own notice.
pub(super) fn unreachable_warning(entry: &DiskEntry, offer: Offer<'_>) -> Option<String> {
    let rules = entry.access_rules().ok()?;
    let is_withheld = entry.options.standby().is_some()
        || entry.owner_terms().is_suspended
        || is_unfinished(&entry.record.description);
    if rules.is_closed() || is_withheld || entry.options.is_bucket() {
        return None;
    }
    match entry.options.is_share() {
        true => share_warning(&rules, offer.has_tls),
        false => block_warning(&rules, &entry.record.policy, offer),
    }
}

fn block_warning(rules: &AccessRules, policy: &Policy, offer: Offer<'_>) -> Option<String> {
    let mut urls = offer.urls.into_iter().flatten();
    let has_tls = offer.has_tls || urls.any(|url| url.starts_with("nbds:"));
    let obstacles = [
        ("iSCSI", iscsi_obstacle(rules)),
        ("NVMe/TCP", nvme_obstacle(rules, policy)),
        ("NBD", nbd_obstacle(rules, has_tls)),
    ];
    let open = obstacles.iter().filter(|(_, obstacle)| obstacle.is_none());
    let open = Vec::from_iter(open.map(|(protocol, _)| *protocol));
    if open.is_empty() {
        let reasons = obstacles.map(|(name, why)| format!("{name} {}", why.unwrap_or_default()));
        return Some(format!("no host can connect: {}", reasons.join("; ")));
    }
    if !open.contains(&"iSCSI") && offer.urls.is_some_and(<[String]>::is_empty) {
        return Some(format!(
            "no host can connect: its access rules admit only hosts of {}, and no node that is up \
             serves it that way",
            open.join(" and ")
        ));
    }
    let demands_tls = rules.logins().ok()?.nbd != TlsDemand::None;
    (demands_tls && !has_tls).then(|| format!("no NBD host can connect, since {NO_TLS}"))
}

/// Whether the initiator names leave room for an NVMe host, or else for an iSCSI host.
fn has_room_for(rules: &AccessRules, is_nvme: bool) -> bool {
    // A driver masks its idle volumes to `NOBODY` on purpose, whatever their protocol.
    let fits = |name: &String| is_nqn(name) == is_nvme || name == NOBODY;
    rules.initiators.is_empty() || rules.initiators.iter().any(fits)
}

fn iscsi_obstacle(rules: &AccessRules) -> Option<&'static str> {
    if !rules.serves_iscsi() {
        return Some("needs CHAP once another protocol has a login");
    }
    (!has_room_for(rules, false)).then_some("needs an iSCSI name among the initiators")
}

fn nvme_obstacle(rules: &AccessRules, policy: &Policy) -> Option<&'static str> {
    if policy.clustered {
        Some("does not serve clustered disks")
    } else if policy.block_size > NVME_BLOCK_BYTES_MAX {
        Some("does not serve blocks of 64 KiB")
    } else if !rules.serves_nvme() {
        Some("needs an NVMe secret once another protocol has a login")
    } else {
        (!has_room_for(rules, true)).then_some("needs a host NQN among the initiators")
    }
}

fn nbd_obstacle(rules: &AccessRules, has_tls: bool) -> Option<&'static str> {
    match rules.nbd_demand() {
        Some(TlsDemand::None) => None,
        Some(_) => (!has_tls).then_some("requires TLS, but the cluster runs without TLS"),
        None if rules.initiators.is_empty() => Some("needs TLS once another protocol has a login"),
        None => Some("needs TLS with named hosts once there are initiators"),
    }
}

fn share_warning(rules: &AccessRules, has_tls: bool) -> Option<String> {
    let (exports, ranges) = (rules.effective_exports().ok()?, &rules.ip_ranges);
    let is_allowed = |own: IpRange| {
        let overlaps = |it: &IpRange| it.contains(own.network()) || own.contains(it.network());
        ranges.is_empty() || ranges.iter().any(overlaps)
    };
    if !(exports.iter()).any(|export| export.rule.range.is_none_or(is_allowed)) {
        return Some("no host can mount it: its exports lie outside its IP ranges".into());
    }
    let demands = rules.logins().ok()?.exports;
    let demanding = demands.iter().filter(|one| one.1 != TlsDemand::None);
    let clients = demanding.map(|one| one.0.map_or_else(|| "*".into(), |it| it.to_string()));
    let clients = Vec::<String>::from_iter(clients).join(", ");
    (!has_tls && !clients.is_empty())
        .then(|| format!("no host can mount through the export to {clients}, since {NO_TLS}"))
}

/// Whether the change of the rules from `before` to `after` is certain to end the I/O of `client`.
/// NBD's and NFS's clients are known by their addresses, and the others only by their names.
pub(super) fn cuts_off(
    (before, after): (&AccessRules, &AccessRules),
    is_share: bool,
    client: &str,
) -> bool {
    let Ok(address) = client.parse::<IpAddr>() else {
        let names = &after.initiators;
        let is_named = names.is_empty() || names.iter().any(|it| it.eq_ignore_ascii_case(client));
        let has_secret = |it: &AccessRules| it.logins().is_ok_and(|it| it.nvme_secret.is_some());
        let user = |it: &AccessRules| it.chap.as_ref().map(|chap| chap.user.clone());
        let has_login = match is_nqn(client) {
            true => after.serves_nvme() && (has_secret(before) || !has_secret(after)),
            false => after.serves_iscsi() && (after.chap.is_none() || user(after) == user(before)),
        };
        return after.is_closed() || !is_named || !has_login;
    };
    let covers = |range: IpRange| range.contains(address);
    let is_in_range = after.ip_ranges.is_empty() || after.ip_ranges.iter().copied().any(covers);
    let is_served = match is_share {
        true => (after.effective_exports().iter().flatten())
            .any(|export| export.rule.range.is_none_or(covers)),
        false => after.nbd_demand().is_some(),
    };
    after.is_closed() || !is_in_range || !is_served
}

/// Names the `hosts` that a change has cut off. Their sessions may take another second to end.
pub(super) fn report_cut_off(report: &mut DiskReport, hosts: &[String]) {
    if hosts.is_empty() {
        return;
    }
    report.clients.retain(|(_, host)| !hosts.contains(host));
    let named = hosts[..hosts.len().min(HOSTS_NAMED_MAX)].join(", ");
    let more = match hosts.len().saturating_sub(HOSTS_NAMED_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let name = &report.view.record.name;
    let warning = format!("the new access rules of {name} have ended the I/O of {named}{more}");
    report.warnings.push(warning);
}
