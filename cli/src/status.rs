//! The command `hedgerow status`.
//!
//! Invariant: a total that lacks some node or shard names it.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{
    ClusterStatus, ErrorCode, Health, NamedDiskHealth, Node, Pool, PoolState, Progress, TrashedDisk,
};
use hedgerow_env::ByteCount;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable, size, word};
use crate::shard::{group_name, split_text};
use crate::trash;

/// Of `--wait`.
const WAIT_MAX: Duration = Duration::from_secs(120);
const WAIT_PAUSE: Duration = Duration::from_millis(250);

/// Runs `hedgerow status`.
#[inline(never)]
pub(crate) fn run(session: &Session, wait: bool) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (env, began) = (&session.env, session.env.now());
        let status = async {
            loop {
                let result = session.client.status_with_savings().await;
                let is_early = match &result {
                    Ok(status) => !all_shards_report(status),
                    Err(error) => {
                        matches!(error.code, ErrorCode::Unreachable | ErrorCode::Unavailable)
                    }
                };
                if !(wait && is_early && env.now().since(began) < WAIT_MAX) {
                    return result;
                }
                env.sleep(WAIT_PAUSE).await;
            }
        };
        let status = session.wait("reading the status", status).await?;
        let mirrors = session.client.list_mirrors().await?;
        let trashed = trash::entries(&session.client).await?;
        if session.options.json {
            let mut document = serde_json::json!(status);
            document["trash_entries"] = trashed.len().into();
            if !mirrors.is_empty() {
                document["mirrors"] = serde_json::json!(mirrors);
            }
            say!("{}", render::json(&document));
        } else {
            let mirrors = crate::mirror::text::summary(mirrors);
            say!("{}{mirrors}{}", text(&status), trash_line(&trashed));
        }
        Ok(())
    })
}

/// Explains why a deletion has not lowered the used space.
fn trash_line(entries: &[TrashedDisk]) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let summary = trash::summary(entries);
    format!("\n\nin the trash: {summary}; their data counts as used (`hedgerow trash list`)")
}

/// A new cluster answers a moment before it has shards, and those a moment before they report.
fn all_shards_report(status: &ClusterStatus) -> bool {
    !status.shards.is_empty() && status.silent_groups.is_empty() && status.disk_health.is_some()
}

/// Most disks in the table of those that need attention.
const DISK_ROWS_MAX: usize = 20;

fn text(status: &ClusterStatus) -> String {
    let (nodes, pools) = (nodes(&status.nodes), pools(&status.pools));
    let mut text = format!("{}\n\n{nodes}\n\n{pools}", totals(status));
    if let Some(space) = space(&status.pools) {
        text.push_str(&format!("\n\n{space}"));
    }
    if let Some(flash) = flash(&status.pools) {
        text.push_str(&format!("\n\n{flash}"));
    }
    if let Some(certificates) = certificates(&status.nodes) {
        text.push_str(&format!("\n\n{certificates}"));
    }
    if let Some(caches) = client_caches(&status.nodes) {
        text.push_str(&format!("\n\n{caches}"));
    }
    if let Some(disks) = status.disk_health.as_deref().and_then(disks) {
        text.push_str(&format!("\n\n{disks}"));
    }
    if !status.activities.is_empty() {
        text.push_str(&format!("\n\n{}", activities(&status.activities)));
    }
    if let Some(split) = status.split {
        text.push_str(&format!("\n\n{}", split_text(split)));
    }
    if !status.alerts.is_empty() {
        text.push_str(&format!("\n\n{}", crate::alert::table(&status.alerts)));
    }
    if !status.warnings.is_empty() {
        text.push_str(&format!("\n{}", render::warnings(&status.warnings)));
    }
    text
}

fn percent(percent: Option<u8>) -> String {
    percent.map_or_else(|| "-".into(), |percent| format!("{percent}%"))
}

/// The totals, and who is missing from them.
fn totals(status: &ClusterStatus) -> String {
    let mut used = size(status.used_bytes);
    if let Some(share) = status.used_percent {
        used.push_str(&format!(" ({share}%)"));
    }
    let saved = status.savings.map(|it| {
        let (shared, packed) = (
            ByteCount(it.deduplication_bytes),
            ByteCount(it.compression_bytes),
        );
        format!("{shared} by deduplication, {packed} by compression")
    });
    let fields = [
        ("cluster", status.cluster.clone()),
        ("disks", status.disks.to_string()),
        (
            "under-replicated",
            size(Some(status.under_replicated_bytes)),
        ),
        ("misplaced", size(status.misplaced_bytes)),
        ("damaged copies", status.damaged.to_string()),
        ("health", word(status.health)),
        ("capacity", ByteCount(status.capacity_bytes).to_string()),
        ("used", used),
        ("available", size(status.available_bytes)),
        (
            "in snapshots",
            size(status.savings.and_then(|savings| savings.snapshot_bytes)),
        ),
        ("saved (one copy)", saved.unwrap_or("unknown".into())),
    ];
    let [usable, others @ ..] = outlook(status);
    let fields = fields
        .into_iter()
        .chain([usable])
        .chain(usable_if_coded(status));
    let mut text = render::fields(fields.chain(others));
    if !status.silent_groups.is_empty() {
        let groups = status.silent_groups.iter().copied().map(group_name);
        text.push_str(&format!(
            "\nno leader answered for {}: the totals above are incomplete",
            Vec::from_iter(groups).join(", ")
        ));
    }
    if !status.silent_nodes.is_empty() {
        text.push_str(&format!(
            "\nno answer from {}: the damaged copies above lack theirs",
            printable(&status.silent_nodes.join(", "))
        ));
    }
    text
}

/// How much room is left, and for how long.
fn outlook(status: &ClusterStatus) -> [(&'static str, String); 4] {
    let (outlook, unknown) = (&status.outlook, || "unknown".to_owned());
    let usable = status.usable_bytes.map(|left| {
        let (all, copies) = (size(outlook.usable_capacity_bytes), outlook.copies);
        let noun = if copies == 1 { "copy" } else { "copies" };
        format!("{} left of {all}, with {copies} {noun}", ByteCount(left))
    });
    let provisioned = status.savings.map(|it| {
        let note = outlook.overcommit_percent.map(|percent| match percent {
            0..=100 => format!(" ({percent}% of the usable capacity)"),
            _ => format!(
                " (overcommitted: {:.2} times the usable capacity)",
                percent as f64 / 100.0
            ),
        });
        format!(
            "{}{}",
            ByteCount(it.provisioned_bytes),
            note.unwrap_or_default()
        )
    });
    let rebuild = outlook
        .can_rebuild
        .map(|_| match &outlook.rebuild_obstacle {
            Some(_) if outlook.lacks_only_spare_node => {
                "loses no data; its copies are rebuilt once it is replaced".into()
            }
            Some(obstacle) => format!("could not be rebuilt: {obstacle}"),
            None => "could be rebuilt".into(),
        });
    let trend = outlook
        .growth_bytes_per_day
        .zip(outlook.trend_seconds)
        .map(|(growth, seconds)| {
            let (sign, rate) = (
                if growth < 0 { '-' } else { '+' },
                ByteCount(growth.unsigned_abs()),
            );
            let end = outlook
                .seconds_until_full
                .map(|left| format!("; full in {}", roughly(left)));
            let is_early = growth > 0 && seconds < 3600;
            let end = end.or_else(|| is_early.then(|| "; a forecast needs an hour".into()));
            format!(
                "{sign}{rate} a day over the last {}{}",
                roughly(seconds),
                end.unwrap_or_default()
            )
        });
    [
        ("usable", usable.unwrap_or_else(unknown)),
        ("provisioned", provisioned.unwrap_or_else(unknown)),
        ("a lost node", rebuild.unwrap_or_else(unknown)),
        ("trend", trend.unwrap_or_else(|| "no history yet".into())),
    ]
}

/// Continues the line `usable`, once for each scheme.
fn usable_if_coded(status: &ClusterStatus) -> impl Iterator<Item = (&'static str, String)> {
    status.outlook.erasure.iter().map(|space| {
        let (left, scheme) = (ByteCount(space.usable_bytes), space.scheme);
        let all = ByteCount(space.usable_capacity_bytes);
        (
            "",
            format!("{left} left of {all}, with erasure coding {scheme}"),
        )
    })
}

fn roughly(seconds: u64) -> String {
    match seconds / 86_400 {
        0..2 if seconds < 7200 => render::count(seconds / 60, "minute"),
        0..2 => render::count(seconds / 3600, "hour"),
        days @ 2..3650 => render::count(days, "day"),
        _ => "over ten years".into(),
    }
}

pub(crate) fn nodes(nodes: &[Node]) -> String {
    let columns = [
        Left("NODE", 16),
        Left("STATE", 9),
        Left("ADDRESS", 22),
        Left("ROLES", 22),
        Left("LOCATION", 0),
    ];
    let row = |node: &Node| {
        let mut location = format!("{}/{}", node.data_centre, node.rack);
        let notes = notes(node, nodes);
        if !notes.is_empty() {
            location.push_str(&format!("  ({})", notes.join("; ")));
        }
        [
            node.name.clone(),
            word(node.state),
            node.address.clone(),
            node.roles.join("+"),
            location,
        ]
    };
    render::table(columns, nodes.iter().map(row))
}

/// What a node's state does not say. Its id is shown where its name is ambiguous among `all`.
pub(crate) fn notes(node: &Node, all: &[Node]) -> Vec<String> {
    let is_ambiguous = all.iter().filter(|other| other.name == node.name).count() > 1;
    let until = render::until(node.maintenance_ends_at.as_deref());
    let flags = [
        (is_ambiguous, format!("id {}", node.id)),
        (node.replaced_by.is_some(), "replaced".into()),
        (node.failed && node.replaced_by.is_none(), "failed".into()),
        (node.maintenance, format!("maintenance{until}")),
        (node.suspect.is_some(), "suspect".into()),
        (!node.reason.is_empty(), node.reason.clone()),
    ];
    let set = flags.into_iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, note)| note).collect()
}

/// Each node's TLS; `None` if no node has any. A row starts with the mode, so that a script which
/// looks for a node's row finds only one.
fn certificates(nodes: &[Node]) -> Option<String> {
    let columns = [
        Left("TLS", 10),
        Left("NODE", 16),
        Left("CERTIFICATE EXPIRES", 0),
    ];
    let row = |node: &Node| {
        [
            node.tls.unwrap_or("-").to_owned(),
            node.name.clone(),
            node.certificate_expires
                .as_deref()
                .unwrap_or("-")
                .to_owned(),
        ]
    };
    let has_tls = nodes.iter().any(|node| node.certificate_expires.is_some());
    has_tls.then(|| render::table(columns, nodes.iter().map(row)))
}

/// The client caches that were used or have a problem; `None` if there are none. As in
/// [`certificates`], a row does not start with the node.
fn client_caches(nodes: &[Node]) -> Option<String> {
    let columns = [
        Left("CLIENT CACHE", 12),
        Left("NODE", 16),
        Right("USED", 10),
        Right("SIZE", 10),
        Right("HITS", 5),
    ];
    let row = |node: &Node| {
        let cache = node.client_cache.as_ref()?;
        let state = match (cache.up, &cache.problem) {
            (_, None) if cache.used_bytes == 0 => return None,
            (true, None) => "up",
            (true, Some(_)) => "degraded",
            (false, _) => "down",
        };
        let read = u128::from(cache.hit_bytes) + u128::from(cache.miss_bytes);
        let hits = (u128::from(cache.hit_bytes) * 100).checked_div(read);
        Some([
            state.to_owned(),
            node.name.clone(),
            size(Some(cache.used_bytes)),
            size(Some(cache.size_bytes)),
            percent(hits.and_then(|hits| u8::try_from(hits).ok())),
        ])
    };
    let rows: Vec<_> = nodes.iter().filter_map(row).collect();
    (!rows.is_empty()).then(|| render::table(columns, rows))
}

/// The disks that lack or move copies, worst first; `None` if there are none.
fn disks(all: &[NamedDiskHealth]) -> Option<String> {
    let is_fine = |disk: &NamedDiskHealth| {
        disk.copies.health == Health::Ok && disk.copies.misplaced_bytes == 0
    };
    let mut listed: Vec<_> = all.iter().filter(|disk| !is_fine(disk)).collect();
    listed.sort_by_key(|disk| std::cmp::Reverse(disk.copies.health));
    let columns = [
        Left("DISK", 16),
        Left("HEALTH", 9),
        Right("MISSING", 10),
        Right("MISPLACED", 10),
        Right("UNREADABLE", 10),
    ];
    let row = |disk: &&NamedDiskHealth| {
        [
            disk.name.clone(),
            word(disk.copies.health),
            ByteCount(disk.copies.under_replicated_bytes).to_string(),
            ByteCount(disk.copies.misplaced_bytes).to_string(),
            ByteCount(disk.copies.unavailable_bytes).to_string(),
        ]
    };
    let mut text = render::table(columns, listed.iter().take(DISK_ROWS_MAX).map(row));
    if listed.len() > DISK_ROWS_MAX {
        text.push_str(&format!("\nand {} more", listed.len() - DISK_ROWS_MAX));
    }
    (!listed.is_empty()).then_some(text)
}

fn activities(all: &[Progress]) -> String {
    let columns = [
        Left("ACTIVITY", 16),
        Right("DONE", 5),
        Right("LEFT", 10),
        Right("CONTAINERS", 10),
        Right("RATE", 12),
        Right("TIME LEFT", 10),
    ];
    let row = |progress: &Progress| {
        [
            word(progress.kind),
            percent(Some(progress.done_percent)),
            ByteCount(progress.left_bytes).to_string(),
            progress.containers.to_string(),
            format!("{}/s", ByteCount(progress.bytes_per_second)),
            progress.seconds_left.map_or_else(|| "-".into(), time_left),
        ]
    };
    render::table(columns, all.iter().map(row))
}

/// An estimate needs no more than two units.
fn time_left(seconds: u64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{minutes} min {} s", seconds % 60),
        3600.. => format!("{hours} h {} min", minutes % 60),
    }
}

/// A row starts with the pool, so that a script which looks for a node's row finds only one.
pub(crate) fn pools(pools: &[Pool]) -> String {
    let columns = [
        Left("POOL", 16),
        Left("NODE", 9),
        Left("STATE", 7),
        Right("CAPACITY", 10),
        Right("USED", 10),
        Right("AVAILABLE", 10),
        Right("USE%", 5),
        Left("KIND", 5),
    ];
    let row = |pool: &Pool| {
        [
            pool.label().to_owned(),
            pool.node.clone(),
            match pool.suspect {
                Some(_) if pool.state == PoolState::Ok => "suspect".into(),
                _ if pool.capacity_bytes == 0 && pool.state == PoolState::Ok => "metadata".into(),
                _ if pool.draining && pool.state == PoolState::Ok => "draining".into(),
                _ => word(pool.state),
            },
            ByteCount(pool.capacity_bytes).to_string(),
            size(pool.used_bytes),
            size(pool.available_bytes),
            percent(pool.used_percent),
            pool.residence.name().into(),
        ]
    };
    render::table(columns, pools.iter().map(row))
}

/// Where the pools' bytes are, as far as their nodes tell.
fn space(pools: &[Pool]) -> Option<String> {
    let columns = [
        Left("SPACE OF", 24),
        Right("LIVE", 10),
        Right("METADATA", 10),
        Right("JOURNAL", 10),
        Right("RESERVE", 10),
        Right("RECLAIMABLE", 11),
        Left("SCRUBBED", 20),
    ];
    let row = |pool: &Pool| {
        let (space, text) = (pool.space.as_ref()?, |bytes| ByteCount(bytes).to_string());
        Some([
            format!("{}:{}", pool.node, pool.label()),
            text(space.live_bytes),
            text(space.metadata_bytes),
            text(space.journal_bytes),
            text(space.reserve_bytes),
            text(space.reclaimable_bytes),
            pool.scrub.as_ref().map(scrubbed).unwrap_or_default(),
        ])
    };
    let rows: Vec<_> = pools.iter().filter_map(row).collect();
    (!rows.is_empty()).then(|| render::table(columns, rows))
}

fn scrubbed(scrub: &hedgerow_admin::PoolScrub) -> String {
    let last = scrub.age_seconds.map(|age| match age {
        0..3600 => format!("{} min ago", age / 60),
        3600..172_800 => format!("{} h ago", age / 3600),
        _ => format!("{} days ago", age / 86_400),
    });
    match (last, scrub.percent) {
        (Some(last), Some(percent)) => format!("{last}, {percent}% now"),
        (Some(last), None) => last,
        (None, Some(percent)) => format!("{percent}% now"),
        (None, None) => "not yet".into(),
    }
}

/// What HDD pools keep on flash, if any does.
fn flash(pools: &[Pool]) -> Option<String> {
    let columns = [
        Left("FLASH OF", 24),
        Left("JOURNAL IN", 12),
        Left("READ CACHE IN", 14),
        Right("SIZE", 10),
        Right("HITS", 5),
    ];
    let row = |pool: &Pool| {
        let flash = pool.flash.as_ref()?;
        let (hits, cache) = (flash.read_cache_hits, &flash.read_cache_directory);
        let rate = (hits * 100).checked_div(hits + flash.read_cache_misses);
        Some([
            format!("{}:{}", pool.node, pool.label()),
            flash.journal_directory.clone().unwrap_or("-".into()),
            cache.clone().unwrap_or("-".into()),
            ByteCount(flash.read_cache_bytes).to_string(),
            rate.map_or("-".into(), |rate| format!("{rate}%")),
        ])
    };
    let rows: Vec<_> = pools.iter().filter_map(row).collect();
    (!rows.is_empty()).then(|| render::table(columns, rows))
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{NodeId, StoreId};
    use hedgerow_protocol::{
        ClusterReport, FullStatus, Location, NodeRecord, NodeState, Residence, Roles, StatusView,
        StoreRecord,
    };

    use super::*;

    #[test]
    fn background_work_shows_progress_rate_and_time_left() {
        let progress = |bytes_per_second| {
            Progress::from(&hedgerow_protocol::Activity {
                kind: hedgerow_protocol::ActivityKind::Rebuild,
                containers: 30,
                left_bytes: 30 << 30,
                done_bytes: 10 << 30,
                bytes_per_second,
                extensions: Default::default(),
            })
        };
        let text = activities(&[progress(200 << 20), progress(1 << 20), progress(0)]);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = text.lines().skip(1).map(words).collect();
        let expected = [
            "rebuild 25% 30 GiB 30 200 MiB/s 2 min 34 s",
            "rebuild 25% 30 GiB 30 1 MiB/s 8 h 32 min",
            "rebuild 25% 30 GiB 30 0 B/s -",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn what_a_silent_node_leaves_unknown_is_named_and_never_zero() {
        let node = NodeRecord {
            node: NodeId(2),
            name: "node-2".into(),
            address: "10.0.0.2:7100".into(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: vec![StoreRecord {
                store: StoreId(20),
                capacity_bytes: 1 << 30,
                residence: Residence::Hdd,
                system: true,
            }],
            state: NodeState::Down,
            reason: "no heartbeat".into(),
        };
        let status = FullStatus {
            view: StatusView {
                nodes: vec![node],
                ..StatusView::default()
            },
            silent_nodes: vec!["node-2".into()],
            shards: Vec::new(),
        };
        let report = ClusterReport {
            status,
            pools: Vec::new(),
            replication_factors: Vec::new(),
            feature_level: hedgerow_protocol::FEATURE_LEVEL,
            extensions: Default::default(),
        };
        let report = hedgerow_protocol::HealthReport {
            cluster: report,
            state: Default::default(),
            root_members: Vec::new(),
            disks: Vec::new(),
            replication: Default::default(),
            unreported: Vec::new(),
            extensions: Default::default(),
        };
        let text = text(&report.into());
        for line in [
            "used              unknown",
            "no answer from node-2: the damaged copies above lack theirs",
            "node-2           down      10.0.0.2:7100          pages+hblock+proxy     /  (no heartbeat)",
            "0000000000000014 node-2    unknown      1 GiB    unknown    unknown     - hdd",
            "warning: node node-2 is down",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}\n{text}");
        }
    }
}
