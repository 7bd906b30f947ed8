//! A node starts on a drive that has rotted since the last scrub: in its Raft logs, and in the
//! structures by which its pools find their blobs. The structures of a running node rot too.
//!
//! Invariants: the Raft records of only one node rot; no entry of an extent rots, so each pool can
//! rebuild its structures without another node.

use hedgerow_disk::StreamTag;
use hedgerow_env::Random;

use super::strikes::{choose, flip};
use super::{Run, SCRUB, summary, survey};
use crate::failure::Failure;
use crate::oracles::replicas;
use crate::workloads::site::{SECOND, Site};
use crate::world::{Crash, DiskArea, NodeIndex, PPM};

/// The kind of a Raft log's record that holds the vote (docs/format/raft-log.md).
const VOTE: u8 = 2;
/// The end of a finished extent segment (docs/format/extent.md).
const TRAILER_BYTES: usize = 48;
const TRAILER_MAGIC: &[u8] = b"HGXF";

impl Run {
    /// Afterwards every group has equal replicas again, and a scrub finds nothing.
    pub(super) async fn restart_on_rot(&mut self) -> Result<(), Failure> {
        let (site, random) = (&self.site, &mut self.random);
        let victims = choose(site.cluster.indexes(), 2, random);
        for node in &victims {
            strike_structures(site, *node, random);
        }
        site.world.drop_caches(victims[1], PPM);
        strike_raft_logs(site, victims[0], random);
        // Until a later frame follows, recovery takes a damaged frame for a torn write.
        site.world.sleep(SECOND / 5).await;
        site.world.crash(victims[0], Crash::RESET);
        site.world.restart_if_down(victims[0]);
        site.settle().await?;
        self.read_cold_disks().await?;
        let site = &self.site;
        replicas::check_groups(&site.world, &site.cluster, 0).await?;
        let finds_nothing = async || {
            let report = site.try_scrub().await?;
            ((report.counts.damaged == 0).then_some(())).ok_or_else(|| summary(&report))
        };
        let what = (SCRUB, "scrubbing after a start on a rotten drive");
        site.until(what, finds_nothing).await?;
        self.check_drives()?;
        site.has_rotten_raft_log.set(false);
        site.check_logs(true)
    }
}

/// Half of the entries and marks of each log rot, which its peers must send again. In one log of
/// three the vote rots too, so that the replica must be retired and replaced.
fn strike_raft_logs(site: &Site, index: NodeIndex, random: &mut Random) {
    let Some(node) = site.cluster.node(index) else {
        return;
    };
    site.has_rotten_raft_log.set(true);
    for replica in node.replicas() {
        let (group, loses_vote, mut rotten) = (replica.group(), random.chance(1, 3), 0);
        for store in node.stores() {
            for record in survey::records(&site.world, index, &store, StreamTag::raft(group)) {
                let rots = match record.kind {
                    VOTE => loses_vote,
                    _ => random.chance(1, 2),
                };
                rotten += usize::from(rots && flip(site, &record.payload, random));
            }
        }
        let vote = ["without", "with"][usize::from(loses_vote)];
        site.note(&format!(
            "{rotten} Raft records of group {group} rot on node {index}, {vote} the vote"
        ));
    }
}

/// Flips a bit in every run of the blob index, in the dead log, and in half of the footers.
fn strike_structures(site: &Site, node: NodeIndex, random: &mut Random) {
    let mut rotten = 0;
    for (path, length) in site.world.files_in(node, DiskArea::Everything) {
        let place = match path.rsplit('.').next() {
            Some("index" | "dead-log") => Some((0, length)),
            Some("extent") if random.chance(1, 2) => footer(site, node, &path, length),
            _ => None,
        };
        if let Some((offset, bytes)) = place.filter(|(_, bytes)| *bytes > 0) {
            let at = offset + random.below(bytes);
            rotten += usize::from(site.world.rot_beneath_cache(node, &path, at, 0));
        }
    }
    site.note(&format!(
        "{rotten} footers, index runs and dead logs rot on node {node}"
    ));
}

/// The offset and length of a segment's footer, if it has one.
fn footer(site: &Site, node: NodeIndex, path: &str, length: u64) -> Option<(u64, u64)> {
    let start = length.checked_sub(TRAILER_BYTES as u64)?;
    let trailer = site.world.drive_bytes(node, path, start, TRAILER_BYTES);
    let field = |at: usize| Some(u64::from_le_bytes(*trailer.get(at..)?.first_chunk()?));
    // A file that is reused keeps the trailer of its former segment until the new one is finished.
    let is_own = path.contains(&format!("/{:016x}.", field(16)?));
    (is_own && trailer.starts_with(TRAILER_MAGIC)).then_some((field(24)?, field(32)?))
}
