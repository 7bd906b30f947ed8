//! The rot itself: which bits flip beneath the page caches.
//!
//! Invariants: every row keeps enough intact pieces to be read, earlier rot included, unless
//! [`destroy`] strikes it. In a Raft group, rot hits either one replica's log records or the state
//! files of at most two replicas.
//! Does not: strike headers, footers, indexes or superblocks. `restart` and other classes do.

use std::collections::BTreeMap;

use hedgerow_disk::{PAGE_BYTES, StreamTag};
use hedgerow_env::{GroupId, Random};
use hedgerow_node::Node;

use super::survey::{self, Piece, Row};
use crate::workloads::site::Site;
use crate::world::{DiskArea, NodeIndex};

/// One row of so many is struck. A blob of 1 MiB has 4 to 16, so most are damaged in several stores.
const ONE_ROW_OF: u64 = 3;
/// Less than a compressed block takes, so that [`destroy`] leaves no grain intact.
const DESTROYED_EVERY_BYTES: usize = 1_024;

/// Takes up to `count` of `items` at random.
pub(super) fn choose<T>(mut items: Vec<T>, count: usize, random: &mut Random) -> Vec<T> {
    let count = count.min(items.len());
    Vec::from_iter((0..count).map(|_| items.swap_remove(random.index(items.len()))))
}

/// Flips one bit of `piece`, often at its edge, where it shares pages and chunks with its neighbours.
pub(super) fn flip(site: &Site, piece: &Piece, random: &mut Random) -> bool {
    let within = [0, piece.bytes - 1, random.below(piece.bytes)][random.index(5).min(2)];
    let bit = u32::try_from(random.below(8)).expect("below eight");
    (site.world).rot_beneath_cache(piece.node, &piece.path, piece.offset + within, bit)
}

/// Corrupts every grain of `piece`.
pub(super) fn destroy(site: &Site, piece: &Piece) -> bool {
    let mut offsets = (piece.offset..piece.offset + piece.bytes).step_by(DESTROYED_EVERY_BYTES);
    offsets.all(|at| site.world.rot_beneath_cache(piece.node, &piece.path, at, 0))
}

/// Strikes some rows, most of them as hard as they tolerate. Returns how many pieces have rotted.
fn strike_rows(site: &Site, rows: impl IntoIterator<Item = Row>, random: &mut Random) -> usize {
    let mut rotten = 0;
    for Row { mut pieces, needed } in rows {
        pieces.retain(|piece| piece.is_intact);
        let spare = pieces.len().saturating_sub(needed);
        if random.chance(1, ONE_ROW_OF) {
            let count = if random.chance(1, 3) {
                spare.min(1)
            } else {
                spare
            };
            for piece in choose(pieces, count, random) {
                rotten += usize::from(flip(site, &piece, random));
            }
        }
    }
    rotten
}

/// Strikes copies and fragments in extents, and the write log's records in journals.
pub(super) fn strike_blobs(site: &Site, random: &mut Random) {
    let units = strike_rows(site, survey::units(site).into_values(), random);
    let records = strike_rows(site, survey::log_records(site), random);
    site.note(&format!(
        "{units} units and {records} log records rot beneath the page caches"
    ));
}

/// Strikes every Raft group.
pub(super) fn strike_pages(site: &Site, random: &mut Random) {
    let mut hosts = BTreeMap::<GroupId, Vec<(NodeIndex, Node)>>::new();
    for (index, node) in site.cluster.nodes() {
        for replica in node.replicas() {
            hosts
                .entry(replica.group())
                .or_default()
                .push((index, node.clone()));
        }
    }
    for (group, hosts) in hosts {
        let (strikes_log, states) = [(true, 0), (true, 1), (false, 1), (false, 2)][random.index(4)];
        for (index, node) in choose(hosts, states.max(1), random) {
            if strikes_log {
                strike_raft_log(site, (index, &node), group, random);
            }
            if states > 0 {
                strike_state(site, index, group, random);
            }
        }
    }
}

fn strike_raft_log(
    site: &Site,
    (index, node): (NodeIndex, &Node),
    group: GroupId,
    random: &mut Random,
) {
    let (stores, stream) = (node.stores(), StreamTag::raft(group));
    let records = stores
        .iter()
        .flat_map(|it| survey::records(&site.world, index, it, stream));
    let (count, mut rotten) = (1 + random.index(4), 0);
    for record in choose(records.collect(), count, random) {
        rotten += usize::from(flip(site, &record.payload, random));
    }
    site.has_rotten_raft_log.set(true);
    site.note(&format!(
        "{rotten} Raft records of group {group} rot on node {index}"
    ));
}

/// Flips a bit in half of the pages of a sorted file, whether or not they are in use.
fn strike_state(site: &Site, node: NodeIndex, group: GroupId, random: &mut Random) {
    let (name, mut rotten) = (format!("/g{}-r", group.0), 0);
    let files = site.world.files_in(node, DiskArea::PageState);
    for (path, length) in files.iter().filter(|(path, _)| path.contains(&name)) {
        for page in (0..*length).step_by(PAGE_BYTES) {
            let bytes = site.world.drive_bytes(node, path, page, PAGE_BYTES);
            // Zeros may be padding, which no checksum covers.
            let used = (page..).zip(bytes).filter(|(_, byte)| *byte != 0);
            let count = random.index(2);
            for (offset, _) in choose(used.collect(), count, random) {
                rotten += usize::from(site.world.rot_beneath_cache(node, path, offset, 0));
            }
        }
    }
    site.note(&format!(
        "{rotten} pages of the state of group {group} rot on node {node}"
    ));
}
