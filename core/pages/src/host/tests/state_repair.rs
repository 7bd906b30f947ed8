//! Damaged states are found on the drive, and are rewritten from memory or replaced by a peer's.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use hedgerow_env::Disk as _;
use hedgerow_protocol::{MetadataScrub, ReplicaHealth};
use tokio::time::sleep;

use super::damage::{damage, damage_beneath_cache, records};
use super::healing::{entry_at, of_three_with, until_it_runs};
use super::world::{Cluster, GROUP, Node, PATIENCE};
use crate::log::record::Kind;

type Model = BTreeMap<String, String>;

/// Enough for several purges of the log.
const WRITES: u32 = 150;

async fn write(cluster: &Cluster, model: &mut Model, numbers: Range<u32>) {
    for number in numbers {
        let (key, value) = (format!("key{:03}", number % 90), format!("value{number}"));
        cluster.write(&key, &value).await;
        model.insert(key, value);
    }
}

/// A group of `count` voters.
async fn group(count: u64, seed: u64) -> (Cluster, Model) {
    let (cluster, mut model) = (Cluster::blank(count, seed).await, Model::new());
    cluster.found().await;
    write(&cluster, &mut model, 0..WRITES).await;
    cluster.converge(&model).await;
    (cluster, model)
}

/// A group whose replicas have some rows only on their drives, so that memory cannot repair them.
async fn group_with_uncached_rows(count: u64, seed: u64) -> (Cluster, Model) {
    let (mut cluster, mut model) = group(count, seed).await;
    for letter in ["a", "b", "c", "d"] {
        let (key, value) = (format!("large-{letter}"), letter.repeat(20 << 10));
        cluster.write(&key, &value).await;
        model.insert(key, value);
    }
    // So that the restart replays none of those.
    write(&cluster, &mut model, 0..WRITES).await;
    cluster.converge(&model).await;
    cut_power(&mut cluster).await;
    for node in &mut cluster.nodes {
        node.timing.state_rows_bytes = 0;
        node.start().await;
    }
    write(&cluster, &mut model, 0..1).await;
    // Time for merges, which would meet the damage.
    sleep(Duration::from_secs(12)).await;
    (cluster, model)
}

fn state_files(node: &Node) -> Vec<(String, usize)> {
    let paths = node.disk.paths("pool/pages/").into_iter();
    let states = paths.filter(|path| path.contains(".state"));
    Vec::from_iter(states.map(|path| (path.clone(), node.disk.content(&path).len())))
}

/// Damages all of the node's state, on the drive and in the page cache.
fn rot(node: &Node) {
    for (path, length) in state_files(node) {
        node.disk.rot(&path, 0, length);
    }
}

async fn cut_power(cluster: &mut Cluster) {
    // Time for the journals' closing marks.
    sleep(Duration::from_secs(1)).await;
    for node in cluster.nodes.iter_mut().filter(|node| node.runs()) {
        node.power_cut().await;
    }
}

fn health(node: &Node) -> ReplicaHealth {
    node.host().statuses()[0].health
}

/// Damaged, repaired and unrepaired.
fn counts(report: &MetadataScrub) -> [u64; 3] {
    [report.damaged, report.repaired, report.unrepaired]
}

/// Starts the nodes that are down. All replicas then run under their first numbers, and have lost nothing.
async fn check_healed(cluster: &mut Cluster, model: &mut Model) {
    for node in cluster.nodes.iter_mut().filter(|node| !node.runs()) {
        node.start().await;
    }
    for node in &cluster.nodes {
        until_it_runs(node).await;
        assert_eq!(node.replica().member(), node.member(1).member);
    }
    write(cluster, model, 500..501).await;
    cluster.converge(model).await;
    for node in &cluster.nodes {
        assert_eq!((node.host().damaged(), node.halted()), (Vec::new(), None));
    }
}

#[tokio::test(start_paused = true)]
async fn all_damaged_states_are_replaced_from_the_one_that_is_intact() {
    for count in [3, 2, 5] {
        let (mut cluster, mut model) = group(count, 60 + count).await;
        cut_power(&mut cluster).await;
        cluster.nodes[1..].iter().for_each(rot);
        check_healed(&mut cluster, &mut model).await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_damaged_replicas_wait_for_the_third_and_keep_their_files() {
    let (mut cluster, mut model) = group(3, 66).await;
    cut_power(&mut cluster).await;
    for node in &mut cluster.nodes[..2] {
        rot(node);
        node.start().await;
    }
    let before = state_files(&cluster.nodes[0]);
    sleep(4 * PATIENCE).await;
    assert!(
        cluster.nodes[..2]
            .iter()
            .all(|it| health(it) == ReplicaHealth::Stuck)
    );
    assert_eq!(state_files(&cluster.nodes[0]), before);
    check_healed(&mut cluster, &mut model).await;
}

/// The third has missed entries that the others have purged, and so exist nowhere else than in their states.
#[tokio::test(start_paused = true)]
async fn an_intact_replica_that_lacks_purged_entries_does_not_become_the_truth() {
    let (mut cluster, mut model) = group(3, 67).await;
    cluster.nodes[2].power_cut().await;
    write(&cluster, &mut model, WRITES..2 * WRITES).await;
    cut_power(&mut cluster).await;
    cluster.nodes[..2].iter().for_each(rot);
    for node in &mut cluster.nodes {
        node.start().await;
    }
    sleep(4 * PATIENCE).await;
    let stuck = ReplicaHealth::Stuck;
    let all = Vec::from_iter(cluster.nodes.iter().map(health));
    assert_eq!(all, [stuck, stuck, ReplicaHealth::Running]);
    assert!(!cluster.nodes[2].replica().leadership().is_leader);
    assert_eq!(counts(&cluster.nodes[0].scrub(1).await), [1, 0, 1]);
}

/// Without a leader, the intact replica never applies the entries that follow its last sync.
#[tokio::test(start_paused = true)]
async fn the_log_of_the_intact_replica_bridges_the_gap_to_the_purge_mark() {
    let (mut cluster, mut model) = group(3, 68).await;
    for node in &cluster.nodes[..2] {
        let replica = node.host().state.running(GROUP).unwrap();
        let purge = async move {
            replica.raft.trigger().snapshot().await.unwrap();
            sleep(Duration::from_secs(1)).await;
            replica.raft.trigger().purge_log(u64::MAX).await.unwrap();
        };
        node.inside(purge).await;
    }
    cut_power(&mut cluster).await;
    cluster.nodes[2].start().await;
    let mark = records(&cluster.nodes[0].disk, GROUP.0.into(), Kind::Purge).pop();
    assert!(cluster.nodes[2].replica().applied_index() < mark.unwrap().header.index);
    cluster.nodes[..2].iter().for_each(rot);
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_with_uncommitted_entries_takes_a_state_that_is_ahead_of_its_log() {
    let (mut cluster, mut model) = group(3, 69).await;
    let old = cluster.leader().await;
    let others = [(old + 1) % 3, (old + 2) % 3];
    for at in others {
        cluster.nodes[at].power_cut().await;
    }
    let proposals = (0..8).map(|_| cluster.propose_at(old, "never", "1"));
    assert!(
        futures_util::future::join_all(proposals)
            .await
            .iter()
            .all(Result::is_err)
    );
    cut_power(&mut cluster).await;
    rot(&cluster.nodes[old]);
    for at in others {
        cluster.nodes[at].start().await;
    }
    write(&cluster, &mut model, WRITES..WRITES + 2).await;
    cluster.converge(&model).await;
    // The repaired replica is needed for the majority.
    cluster.nodes[others[0]].power_cut().await;
    cluster.nodes[old].start().await;
    until_it_runs(&cluster.nodes[old]).await;
    write(&cluster, &mut model, 400..401).await;
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_never_purged_needs_no_peer_and_lost_entries_come_back_too() {
    for writes in [30, WRITES] {
        let (mut cluster, mut model) = of_three_with(writes, 70).await;
        cut_power(&mut cluster).await;
        let hurt = if writes == WRITES { 2 } else { 3 };
        cluster.nodes[..hurt].iter().for_each(rot);
        // The intact state covers the first of these, and not the second.
        for index in [writes - 25, writes - 2] {
            damage(
                &cluster.nodes[0].disk,
                &entry_at(&cluster.nodes[0], index.into()),
            );
        }
        check_healed(&mut cluster, &mut model).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_survives_a_crash_at_every_step() {
    let (mut cluster, mut model) = group(3, 71).await;
    for step in 0.. {
        let node = &mut cluster.nodes[0];
        node.power_cut().await;
        rot(node);
        node.start().await;
        sleep(Duration::from_millis(300)).await;
        node.disk.crash_in(step);
        sleep(Duration::from_secs(2)).await;
        let has_crashed = node.disk.is_crashed();
        node.power_cut().await;
        check_healed(&mut cluster, &mut model).await;
        if !has_crashed {
            assert!(step > 5, "the repair took {step} operations");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_waits_for_space() {
    let (mut cluster, mut model) = group(3, 72).await;
    cluster.nodes[0].power_cut().await;
    rot(&cluster.nodes[0]);
    cluster.nodes[0].start().await;
    cluster.nodes[0].disk.limit(0);
    sleep(4 * PATIENCE).await;
    assert_eq!(health(&cluster.nodes[0]), ReplicaHealth::Repairing);
    cluster.nodes[0].disk.limit(u64::MAX);
    check_healed(&mut cluster, &mut model).await;
}

/// A sole voter has no peer, so it survives the restart only if the scrub has rewritten everything.
#[tokio::test(start_paused = true)]
async fn a_scrub_finds_rot_beneath_the_page_cache_and_rewrites_it() {
    let (mut cluster, mut model) = group(1, 74).await;
    write(&cluster, &mut model, 0..70).await;
    let node = &cluster.nodes[0];
    assert_eq!(counts(&node.scrub(1).await), [0, 0, 0]);
    // Only synced bytes rot, and the tables of a merge are not synced at once.
    let replica = node.host().state.running(GROUP).unwrap();
    replica.state.store.file().persist().unwrap();
    drop(replica);
    for (path, length) in state_files(node) {
        node.disk.rot_beneath_cache(&path, 0, length);
    }
    let report = node.scrub(2).await;
    assert_eq!((counts(&report), report.replicas_checked), ([1, 1, 0], 1));
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_small_sorted_state_is_rewritten_from_its_rows_in_memory() {
    let (mut cluster, mut model) = group(1, 75).await;
    rot(&cluster.nodes[0]);
    assert_eq!(counts(&cluster.nodes[0].scrub(1).await), [1, 1, 0]);
    write(&cluster, &mut model, 0..70).await;
    assert_eq!(counts(&cluster.nodes[0].scrub(2).await), [0, 0, 0]);
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_scrub_of_two_running_replicas_ends_when_both_are_repaired() {
    let (mut cluster, mut model) = group_with_uncached_rows(3, 76).await;
    cluster.nodes[..2].iter().for_each(rot);
    let (first, second) = tokio::join!(cluster.nodes[0].scrub(1), cluster.nodes[1].scrub(1));
    assert_eq!([counts(&first), counts(&second)], [[1, 1, 0]; 2]);
    cluster.nodes[2].power_cut().await;
    write(&cluster, &mut model, 0..1).await;
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_that_cannot_repair_its_state_serves_on_and_says_so() {
    let (cluster, mut model) = group_with_uncached_rows(1, 77).await;
    let node = &cluster.nodes[0];
    let (pages, length) = state_files(node).remove(0);
    node.disk.rot(&pages, 0, length);
    assert_eq!(counts(&node.scrub(1).await), [1, 0, 1]);
    write(&cluster, &mut model, 0..1).await;
    assert_eq!(health(node), ReplicaHealth::Corrupt);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_moves_votes_and_purges_entries_out_of_damaged_frames() {
    let (mut cluster, mut model) = group(3, 78).await;
    for node in &cluster.nodes[..2] {
        let vote = records(&node.disk, GROUP.0.into(), Kind::Vote).pop();
        damage_beneath_cache(&node.disk, &vote.unwrap());
        assert_eq!(counts(&node.scrub(1).await), [1, 1, 0]);
    }
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;

    // Large entries push the earlier ones out of the log's cache and out of the journal's.
    for key in 0..10 {
        model.insert(format!("large{key}"), "v".repeat(20 << 10));
        cluster
            .write(&format!("large{key}"), &"v".repeat(20 << 10))
            .await;
    }
    cluster.converge(&model).await;
    let node = &cluster.nodes[0];
    damage(
        &node.disk,
        &entry_at(node, node.replica().applied_index() - 9),
    );
    assert_eq!(counts(&node.scrub(2).await), [1, 1, 0]);
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;
}

#[tokio::test(start_paused = true)]
async fn a_scrub_stops_no_replica_whose_state_nobody_can_replace() {
    let (mut cluster, mut model) = group_with_uncached_rows(3, 79).await;
    cluster.nodes[1].power_cut().await;
    cluster.nodes[2].power_cut().await;
    let node = &cluster.nodes[0];
    let (pages, length) = state_files(node).remove(0);
    node.disk.rot(&pages, 0, length);
    assert_eq!(counts(&node.scrub(1).await), [1, 0, 1]);
    assert_eq!(health(node), ReplicaHealth::Corrupt);
    cluster.nodes[1].start().await;
    until_it_runs(&cluster.nodes[1]).await;
    cluster.nodes[0].scrub(2).await;
    cut_power(&mut cluster).await;
    check_healed(&mut cluster, &mut model).await;
}

/// The import leaves such files in place.
#[tokio::test(start_paused = true)]
async fn a_damaged_state_of_an_older_release_is_replaced() {
    let (mut cluster, mut model) = group(3, 81).await;
    cut_power(&mut cluster).await;
    let disk = cluster.nodes[0].disk.clone();
    let (runs, _) = state_files(&cluster.nodes[0]).remove(0);
    let old = runs.trim_end_matches(".runs");
    disk.rename(&runs, old).await.unwrap();
    cluster.nodes[0].start().await;
    let reason = cluster.nodes[0].host().damaged().remove(0).reason;
    assert!(reason.contains("could not be imported"), "{reason}");
    check_healed(&mut cluster, &mut model).await;
    assert_eq!(disk.paths(old), [runs.as_str()]);
}

/// As after a crash between the removal of a damaged state and its replacement.
#[tokio::test(start_paused = true)]
async fn a_replica_without_a_state_and_with_a_lost_entry_keeps_its_number() {
    let (mut cluster, mut model) = group(3, 80).await;
    cut_power(&mut cluster).await;
    let node = &cluster.nodes[0];
    for (path, _) in state_files(node) {
        node.disk.remove(&path).await.unwrap();
    }
    damage(&node.disk, &entry_at(node, u64::from(WRITES) - 2));
    check_healed(&mut cluster, &mut model).await;
}
