//! Which cells' last writes the survivors prove, by the former cluster's maps and the survivors' headers.
//!
//! Invariant: it uses nothing that the recovery has computed.
//! Does not: follow snapshots, what clones inherit, objects, files, or a disk that is still written.

use std::collections::BTreeSet;
use std::ops::Range;

use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId};
use hedgerow_node::Node;
use hedgerow_protocol::{BlobHeader, DamagedBytes, MapExtent, ShardReply, ShardRequest};

use super::volume::{LOST, RUN, Volume};
use super::workload::History;
use super::{SECOND, Site};
use crate::failure::Failure;
use crate::oracles::map;
use crate::world::NodeIndex;

/// A disk's name and one of its cells.
pub(super) type Place = (String, usize);

/// The map of one cell just before the disaster.
#[derive(Debug)]
pub(super) struct LastWrite {
    place: Place,
    container: ContainerId,
    extents: Vec<MapExtent>,
}

impl LastWrite {
    /// Whether `headers` name its version for each of its blocks.
    fn is_proven(&self, headers: &[BlobHeader]) -> bool {
        let own = (headers.iter()).filter(|it| it.name.container.home() == self.container);
        let ranges = Vec::from_iter(own.flat_map(|header| {
            header.ranges().into_iter().map(|range| {
                let version = match range.version.sequence.0 {
                    0 => header.version,
                    _ => range.version,
                };
                (range.first_block..range.first_block + range.blocks, version)
            })
        }));
        self.extents.iter().all(|extent| {
            (extent.first_block..extent.first_block + extent.blocks).all(|block| {
                (ranges.iter()).any(|it| it.0.contains(&block) && Some(it.1) == extent.version)
            })
        })
    }
}

/// The map of the `spans` of the disk `name`, which lie in one container.
async fn look_up(
    node: Node,
    name: String,
    spans: Vec<Range<u64>>,
) -> Option<Vec<(ContainerId, Vec<MapExtent>)>> {
    let (groups, mut maps) = (node.groups(), Vec::new());
    let listed = groups.disk_entries(Some(&name), SECOND).await;
    let disk = listed.ok()?.entries.pop()?.record;
    let blocks = |bytes| u32::try_from(bytes / BLOCK_UNIT_BYTES).ok();
    for span in spans {
        let index = u32::try_from(span.start / disk.container_bytes).ok()?;
        let container = map::container(&disk, index);
        let request = ShardRequest::Lookup {
            container,
            layers: disk.layers.clone(),
            first_block: blocks(span.start % disk.container_bytes)?,
            blocks: blocks(span.end - span.start)?,
        };
        let group = groups.directory().shard_of(container)?;
        let ShardReply::View(view) = groups.shard(group, request, SECOND).await.ok()? else {
            return None;
        };
        maps.push((container, view.extents));
    }
    Some(maps)
}

impl Site {
    /// Checks that `disk damage` lists a part of each cell of `volume` that has failed to read.
    pub(super) async fn check_listed(&self, volume: &Volume) -> Result<(), Failure> {
        let is_lost = |cell: &usize| volume.cells[*cell].possible.contains(&LOST);
        let lost = Vec::from_iter((0..volume.cells.len()).filter(is_lost));
        if lost.is_empty() || volume.has_names() {
            return Ok(());
        }
        let (client, label) = (self.client(&self.members), volume.label());
        let list = || client.lost_ranges(&label);
        let listed = self.until("listing the damage", list).await?;
        for cell in lost {
            let span = volume.span(cell);
            if DamagedBytes::around(&listed, span.clone()).first() == Some(&span) {
                let text = format!("{} is lost, and is not listed", volume.place(cell));
                return Err(Failure::correctness("report", text));
            }
        }
        Ok(())
    }

    /// Has `history` remember the maps that `node` can reach.
    pub(super) async fn note_last_writes(&self, history: &mut History, node: NodeIndex) {
        let is_followed = |it: &&Volume| it.snapshot.is_none() && !it.has_names() && !it.is_clone;
        for volume in history.volumes.iter().filter(is_followed) {
            for first in (0..volume.cells.len()).step_by(RUN) {
                let spans = Vec::from_iter((first..first + RUN).map(|cell| volume.span(cell)));
                let work = |node| look_up(node, volume.name.clone(), spans);
                let maps = self.on((node, 20 * SECOND), work).await.flatten();
                for (cell, (container, extents)) in (first..).zip(maps.unwrap_or_default()) {
                    history.last_writes.push(LastWrite {
                        place: (volume.name.clone(), cell),
                        container,
                        extents,
                    });
                }
            }
        }
    }

    /// The cells whose last writes are in the members' headers. A held cluster has deleted none of those.
    pub(super) async fn proven_cells(&self, history: &History) -> Result<BTreeSet<Place>, Failure> {
        let list = |node: Node| async move {
            let mut headers = Vec::new();
            for store in node.stores() {
                for name in store.list(None, 1 << 20).await.ok()? {
                    let found = store.header_and_dead_grains(name).await.ok()?;
                    headers.extend(found.map(|it| it.0));
                }
            }
            Some(headers)
        };
        let mut headers = Vec::new();
        for member in &self.members {
            let attempt = async || {
                let listed = self.on((*member, 60 * SECOND), list).await;
                listed.flatten().ok_or("it is down")
            };
            headers.extend(self.until("listing headers", attempt).await?);
        }
        let proven = history.last_writes.iter();
        let proven = proven.filter(|write| write.is_proven(&headers));
        Ok(proven.map(|write| write.place.clone()).collect())
    }
}
