//! Disks as text for people.
//!
//! Invariant: the tables' columns keep their places, since scripts parse them.

use hedgerow_admin::{
    Disk, DiskCondition, DiskCopies, DiskDetails, DiskHealth, DiskKind, DiskSpace, FaultySource,
    Health, NodeCopies,
};
use hedgerow_env::ByteCount;

use crate::client::ClientOptions;
use crate::limit::qos_text;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable, size, word};

/// The lines of `disk show` that concern hosts, of which a bucket has none.
const HOST_FIELDS: [&str; 8] = [
    "URLs",
    "NVMe secrets",
    "NBD over TLS",
    "clients",
    "initiators",
    "IP ranges",
    "CHAP user",
    "mutual CHAP user",
];

/// Unhealthy disks that are named below a list; the others are counted.
const UNHEALTHY_MAX: usize = 10;

/// The lines that concern block protocols, and so no share.
const ISCSI_FIELDS: [&str; 5] = [
    "NVMe secrets",
    "NBD over TLS",
    "initiators",
    "CHAP user",
    "mutual CHAP user",
];

/// One row for each disk, none of which is a bucket.
pub(super) fn table<'a>(disks: impl IntoIterator<Item = &'a Disk>) -> String {
    let cells = |disk: &'a Disk| {
        (
            disk,
            size(Some(disk.size_bytes)),
            listed_urls(disk).join(" "),
        )
    };
    rows(disks.into_iter().map(cells))
}

/// As [`table`]. A bucket has the size of its objects, and its kind in place of URLs.
pub(super) fn table_with_buckets<'a>(disks: impl IntoIterator<Item = &'a DiskDetails>) -> String {
    rows(disks.into_iter().map(|details| {
        let urls = match is_bucket(details) {
            true => "(bucket)".into(),
            false => listed_urls(&details.disk).join(" "),
        };
        (&details.disk, size(shown_bytes(details)), urls)
    }))
}

fn is_bucket(details: &DiskDetails) -> bool {
    details.kind == DiskKind::Bucket
}

/// A bucket's address space says nothing, so its objects stand for its size.
fn shown_bytes(details: &DiskDetails) -> Option<u64> {
    match is_bucket(details) {
        true => details.bucket.map(|totals| totals.bytes),
        false => Some(details.disk.size_bytes),
    }
}

/// The table of disks, each with its size and its URLs.
fn rows<'a>(disks: impl Iterator<Item = (&'a Disk, String, String)>) -> String {
    let columns = [
        Left("NAME", 20),
        Right("SIZE", 10),
        Right("RF", 3),
        Left("PLACEMENT", 18),
        Right("BLOCK", 6),
        Left("STATE", 9),
        Left("URL", 0),
    ];
    let row = |(disk, size, urls): (&Disk, String, String)| {
        [
            disk.name.clone(),
            size,
            disk.replication_factor.to_string(),
            word(disk.policy.placement),
            disk.block_size.to_string(),
            match hedgerow_protocol::is_unfinished(&disk.description) {
                true => "unfinished".into(),
                false => word(disk.state),
            },
            urls,
        ]
    };
    render::table(columns, disks.map(row))
}

/// One row for each disk, with its owner, its rules and its protection.
pub(super) fn long_table(disks: &[DiskDetails]) -> String {
    let columns = [
        Left("NAME", 20),
        Right("SIZE", 10),
        Right("USED", 10),
        Left("TENANT", 10),
        Left("CLASS", 8),
        Left("ACCESS", 10),
        Left("LIMITS", 6),
        Left("PROTECTED", 0),
    ];
    let row = |details: &DiskDetails| {
        [
            details.disk.name.clone(),
            size(shown_bytes(details)),
            size(details.used_bytes),
            or_none(details.tenant.as_ref()),
            or_none(details.class.as_ref()),
            match is_bucket(details) {
                true => "(bucket)".into(),
                false if details.closed => "closed".into(),
                false => access_summary(details),
            },
            qos_text(&details.qos),
            render::protection(details.protected, details.protected_by_tenant),
        ]
    };
    render::table(columns, disks.iter().map(row))
}

fn or_none(name: Option<&String>) -> String {
    name.map_or("none", String::as_str).to_owned()
}

/// The kinds of rule that are set.
fn access_summary(details: &DiskDetails) -> String {
    let access = &details.access;
    let has_chap = access.chap_user.is_some() || details.chap_node.is_some();
    let kinds = [
        (!access.initiators.is_empty(), "initiator"),
        (!access.ip_ranges.is_empty(), "ip"),
        (has_chap, "chap"),
        (access.has_nvme_secret, "nvme"),
        (access.require_tls, "tls"),
        (!access.exports.is_empty() && !access.is_implied, "exports"),
    ];
    let set: Vec<&str> = kinds.iter().filter(|one| one.0).map(|one| one.1).collect();
    match access.has_rule() {
        true => set.join("+"),
        false => "open".into(),
    }
}

fn chap_user(details: &DiskDetails) -> String {
    match &details.chap_node {
        Some(node) => format!("iscsi.chap_user of node {node}"),
        None => or_none(details.access.chap_user.as_ref()),
    }
}

/// Why the gateways without a node's CHAP do not serve the disk, and how to change that.
fn node_chap_notice(details: &DiskDetails) -> Option<String> {
    let node = details.chap_node.as_ref()?;
    Some(printable(&format!(
        "Node {node} demands CHAP for this disk, so it is served only over iSCSI, by the nodes \
         that have iscsi.chap_secret. To end that, give the disk a login of its own, or remove the \
         secret from each node that exports the disk and restart that node."
    )))
}

/// The disk's owner, class, access rules and limits.
fn tenancy_fields(details: &DiskDetails) -> [(&'static str, String); 9] {
    let access = &details.access;
    let nvme = match (access.has_nvme_secret, access.has_nvme_controller_secret) {
        (true, true) => "host and controller",
        (true, false) => "host",
        (false, _) => "none",
    };
    let tls = match (access.require_tls, &access.hosts[..]) {
        (false, _) => "optional".to_owned(),
        (true, []) => "required, with a host's certificate".to_owned(),
        (true, hosts) => format!("required, for {}", hosts.join(", ")),
    };
    let or_any = |items: &[String]| match items {
        [] if details.closed => "none (closed)".into(),
        [] => "any".into(),
        _ => items.join(", "),
    };
    [
        ("tenant", or_none(details.tenant.as_ref())),
        ("class", or_none(details.class.as_ref())),
        ("initiators", or_any(&access.initiators)),
        ("IP ranges", or_any(&access.ip_ranges)),
        ("CHAP user", chap_user(details)),
        (
            "mutual CHAP user",
            or_none(access.mutual_chap_user.as_ref()),
        ),
        ("NVMe secrets", nvme.into()),
        ("NBD over TLS", tls),
        ("limits", qos_text(&details.qos)),
    ]
}

/// The nodes that have copies, after an empty line; nothing for a disk that was never written.
pub(super) fn copies(copies: &DiskCopies) -> String {
    let columns = [
        Left("COPIES ON", 12),
        Left("DATA CENTRE", 11),
        Left("RACK", 8),
        Left("STATE", 8),
        Right("CONTAINERS", 10),
        Right("STORED", 10),
    ];
    let row = |node: &NodeCopies| {
        [
            node.name.clone(),
            node.data_centre.clone(),
            node.rack.clone(),
            word(node.state),
            format!("{} of {}", node.containers, copies.containers),
            ByteCount(node.stored_bytes).to_string(),
        ]
    };
    let mut text = String::new();
    if !copies.nodes.is_empty() {
        text = format!(
            "\n\n{}",
            render::table(columns, copies.nodes.iter().map(row))
        );
    }
    text + &render::warnings(&copies.warnings)
}

/// The table's URLs: those of iSCSI, which scripts take from it, or else whatever the disk has.
fn listed_urls(disk: &Disk) -> Vec<String> {
    let iscsi = disk.urls.iter().filter(|url| url.starts_with("iscsi://"));
    let iscsi: Vec<String> = iscsi.cloned().collect();
    if iscsi.is_empty() {
        disk.urls.clone()
    } else {
        iscsi
    }
}

/// The verdict, and what is behind it.
pub(crate) fn health(
    verdict: Option<Health>,
    condition: Option<&DiskCondition>,
    copies: Option<&DiskHealth>,
    sources: &[FaultySource],
) -> String {
    let blocked = condition.map(|one| one.message.clone());
    let verdict = verdict.map_or("unknown".into(), word);
    let Some(copies) = copies else {
        return blocked.map_or(verdict.clone(), |cause| format!("{verdict} ({cause})"));
    };
    let some = |bytes, what| (bytes > 0).then(|| format!("{} {what}", ByteCount(bytes)));
    let causes = [
        blocked,
        copies.outage(),
        some(
            copies
                .under_replicated_bytes
                .saturating_sub(copies.in_flight_bytes),
            "under-replicated",
        ),
        some(copies.misplaced_bytes, "misplaced"),
        copies.obstacle(),
    ];
    let sources = sources.iter().map(FaultySource::summary);
    let causes: Vec<String> = causes.into_iter().flatten().chain(sources).collect();
    match causes.is_empty() {
        true => verdict,
        false => format!("{verdict} ({})", causes.join("; ")),
    }
}

fn health_of(details: &DiskDetails) -> String {
    let (condition, copies) = (details.condition.as_ref(), details.replication.as_ref());
    health(details.health, condition, copies, &details.faulty_sources)
}

/// Names the listed disks that are not healthy, on standard error: tables keep their columns.
pub(crate) fn warn_of_unhealthy(disks: &[DiskDetails]) {
    let is_unhealthy = |details: &&DiskDetails| details.health.is_some_and(|one| one != Health::Ok);
    let mut unhealthy = disks.iter().filter(is_unhealthy);
    for details in unhealthy.by_ref().take(UNHEALTHY_MAX) {
        let text = format!("{} is {}", details.disk.name, health_of(details));
        eprintln!("warning: {}", printable(&text));
    }
    let more = unhealthy.count();
    if more > 0 {
        eprintln!("warning: likewise {more} more: see `health` in --json");
    }
}

/// The disk's row, and below it everything that is known of the disk.
pub(super) fn details(
    details: &DiskDetails,
    space: Option<&DiskSpace>,
    savings: Option<hedgerow_admin::Savings>,
    options: &ClientOptions,
) -> String {
    let (disk, policy) = (&details.disk, &details.disk.policy);
    let yes_no = |flag: bool| String::from(if flag { "yes" } else { "no" });
    let (copies, quorum) = (policy.replication_factor, policy.write_quorum());
    let holders = list(&details.attached_to) + super::paths::mode_suffix(details);
    let mut fields = vec![
        ("id", disk.id.to_string()),
        ("size", shown_bytes(details).map_or("unknown".into(), exact)),
        ("used", size(details.used_bytes)),
        ("stored (one copy)", size(details.stored_bytes)),
        ("health", health_of(details)),
        ("copies", format!("{copies} (write quorum {quorum})")),
        ("placement", word(policy.placement)),
        (
            "data centres",
            match details.data_centres.as_slice() {
                [] => "any".into(),
                names => names.join(", "),
            },
        ),
        ("residence", word(policy.residence)),
        ("block size", policy.block_size.to_string()),
        (
            "compression",
            super::services::compression_text(policy, details.codec),
        ),
        ("encryption", word(policy.encryption)),
        ("deduplication", yes_no(policy.deduplication)),
        ("client cache", yes_no(policy.client_cache)),
        ("clustered", yes_no(policy.clustered)),
        (
            "protected",
            crate::render::protection(details.protected, details.protected_by_tenant),
        ),
        ("URLs", list(&disk.urls)),
        ("attached to", holders),
        (
            "clients",
            clients(details).map_or("unknown".into(), |all| list(&all)),
        ),
    ];
    // Beside the other figures on space.
    let saved = savings.as_ref().map(super::services::savings_text);
    fields.splice(4..4, saved.map(|text| ("saved", text)));
    let residence = fields.iter().position(|(label, _)| *label == "residence");
    let below = residence.map_or(fields.len(), |at| at + 1);
    let erasure = details.erasure.zip(details.erasure_after_seconds);
    let coding = super::erasure::fields(erasure, details.coding.as_ref());
    fields.splice(below..below, coding);
    fields.splice(below..below, tier_fields(details));
    fields.extend(super::paths::fields(details));
    fields.extend(tenancy_fields(details));
    fields.extend(super::tree::fields(details, space));
    fields.extend(details.mirror.as_ref().map(crate::mirror::text::field));
    if !disk.description.is_empty() {
        fields.push(("description", disk.description.clone()));
    }
    adapt_to_kind(details, &mut fields);
    let mut text = format!(
        "{}\n\n{}",
        table_with_buckets([details]),
        render::fields(fields)
    );
    text.push_str(&render::warnings(&details.warnings));
    for notice in [node_chap_notice(details), refusal_notice(details, options)]
        .iter()
        .flatten()
    {
        text.push_str(&format!("\n\n{notice}"));
    }
    text
}

/// Adds the lines of a bucket or a share, and removes those that do not apply to it.
fn adapt_to_kind(details: &DiskDetails, fields: &mut Vec<(&'static str, String)>) {
    if is_bucket(details) {
        fields.retain(|(label, _)| !HOST_FIELDS.contains(label));
        let objects = details.bucket.map(|totals| totals.objects.to_string());
        let objects = objects.unwrap_or("unknown".into());
        fields.splice(1..1, [("kind", "bucket".into()), ("objects", objects)]);
    } else if details.share.is_some() {
        fields.retain(|(label, _)| !ISCSI_FIELDS.contains(label));
        fields.splice(1..1, crate::share::fields(details));
    }
}

/// Where one copy is; nothing if that is not known.
fn tier_fields(details: &DiskDetails) -> Vec<(&'static str, String)> {
    let Some(tiers) = details.tiers else {
        return Vec::new();
    };
    vec![
        ("on flash", size(Some(tiers.flash_bytes))),
        ("on hdd", size(Some(tiers.hdd_bytes))),
        ("moving", tiers.moving()),
    ]
}

fn exact(bytes: u64) -> String {
    format!("{} ({bytes} bytes)", ByteCount(bytes))
}

fn list(items: &[String]) -> String {
    match items {
        [] => "none".into(),
        _ => items.join(", "),
    }
}

fn clients(details: &DiskDetails) -> Option<Vec<String>> {
    let clients = details.clients.as_ref()?.iter();
    Some(
        clients
            .map(|c| format!("{} at {}", c.name, c.node))
            .collect(),
    )
}

/// That every host may write the disk or none may use it, and the command that names its hosts.
pub(super) fn access_notice(details: &DiskDetails, options: &ClientOptions) -> Option<String> {
    let notice = details.access_notice.as_ref()?;
    let command = options.command_line(notice.command.trim_start_matches("hedgerow "));
    let purpose = match details.closed {
        true => "To name them (`--allow-ip any` admits every host)",
        false => "To restrict it",
    };
    let message = &notice.message;
    Some(printable(&format!("note: {message}. {purpose}: {command}")))
}

/// Which clients the disk refuses, and how to admit them.
pub(super) fn refusal_notice(details: &DiskDetails, options: &ClientOptions) -> Option<String> {
    if details.refused_clients.is_empty() {
        return None;
    }
    let name = &details.disk.name;
    let mut lines = vec![format!(
        "These clients were connected when a disk called {name} was deleted, renamed or reverted, \
         and are refused:"
    )];
    let clients = details.refused_clients.iter();
    lines.extend(clients.map(|client| format!("  {client}")));
    lines.push("Once they have unmounted it and disconnected, admit them by name, or all:".into());
    let command = options.command_line(&format!("disk admit {name} --all"));
    lines.push(format!("  {command}"));
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    Some(lines.join("\n"))
}

/// What a deletion takes, such as `db (1 GiB) with its 2 snapshots`.
pub(super) fn delete_subject(details: &DiskDetails) -> String {
    let disk = &details.disk;
    let kind = match details.kind {
        DiskKind::Bucket => "the bucket ",
        DiskKind::Share => "the share ",
        _ => "",
    };
    let mut text = format!("{kind}{} ({}", disk.name, size(shown_bytes(details)));
    if let Some(used) = details.used_bytes {
        text.push_str(&format!(", {} used", ByteCount(used)));
    }
    text.push(')');
    if details.snapshots > 0 {
        text.push_str(&format!(
            " with its {}",
            render::count(details.snapshots, "snapshot")
        ));
    }
    text
}

/// Who uses the disk: nothing, or a sentence after a space.
pub(super) fn use_notice(details: &DiskDetails) -> String {
    let clients = clients(details).unwrap_or_default();
    if !clients.is_empty() {
        format!(" It is in use by {}.", list(&clients))
    } else if !details.attached_to.is_empty() {
        format!(" It is attached to {}.", list(&details.attached_to))
    } else {
        String::new()
    }
}

/// What a person should know before shrinking a disk.
pub(super) fn shrink_consequence(disk: &Disk, size_bytes: u64, is_share: bool) -> String {
    let (name, from, to) = (
        &disk.name,
        ByteCount(disk.size_bytes),
        ByteCount(size_bytes),
    );
    let cut = ByteCount(disk.size_bytes - size_bytes);
    let effect = match is_share {
        true => format!("leaves its hosts {cut} less room"),
        false => format!("destroys the data in its last {cut}"),
    };
    format!("This shrinks {name} from {from} to {to} and {effect}.")
}
