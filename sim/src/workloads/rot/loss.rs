//! Rot beyond what is tolerated: it costs exactly what cannot be recovered, and the operator can give that up.

use std::collections::BTreeSet;

use hedgerow_env::{BlobName, Random};
use hedgerow_protocol::DamagedBytes;

use super::volume::{CLONE, Image, Volume, offset_of};
use super::{LOSS, strikes, survey};
use crate::failure::Failure;
use crate::workloads::site::{Site, text};

/// The row of a blob's unit, and its position if the blob is coded.
fn place_of((blob, unit): (BlobName, u16)) -> ((BlobName, u16), Option<u8>) {
    let coded = (blob.container.scheme()).map(|scheme| hedgerow_erasure::locate(scheme, unit));
    coded.map_or(((blob, unit), None), |(position, row)| {
        ((blob, row), Some(position))
    })
}

/// The blocks of `volume` that must fail to read.
fn unreadable(volume: &Volume) -> Vec<usize> {
    let blocks = volume.image.iter().enumerate();
    blocks
        .filter_map(|(block, data)| data.is_none().then_some(block))
        .collect()
}

/// Destroys one piece more than it tolerates in the rows of some blocks. The cluster must be at rest.
pub(super) async fn destroy_rows(
    site: &Site,
    volume: &mut Volume,
    random: &mut Random,
) -> Result<(), Failure> {
    let look_up = async || volume.units(site).await;
    let units = site.until((LOSS, "looking up the map"), look_up).await?;
    let (mut rows, mut destroyed) = (survey::units(site), BTreeSet::new());
    for _ in 0..site.rot().variety.destroyed_rows {
        let (key, position) = place_of(units[&random.index(units.len())]);
        // A second strike would flip the same bits back.
        if destroyed.iter().any(|(earlier, _)| *earlier == key) {
            continue;
        }
        let row = rows.remove(&key).expect("every blob is in extents");
        let spare = row.pieces.len() - row.needed;
        let (mut victims, others): (Vec<_>, Vec<_>) =
            (row.pieces.into_iter()).partition(|it| it.position == position);
        victims.extend(strikes::choose(others, spare, random));
        for piece in &victims {
            assert!(strikes::destroy(site, piece), "no page is dirty at rest");
        }
        // A cached page could still save the unit.
        site.drop_all_caches();
        destroyed.extend(victims.iter().map(|it| (key, it.position)));
        for (block, unit) in &units {
            if destroyed.contains(&place_of(*unit)) {
                volume.image[*block] = None;
            }
        }
        let ((blob, row), name, blocks) = (key, volume.name, unreadable(volume));
        site.note(&format!(
            "row {row} of blob {blob} rots beyond repair, with blocks {blocks:?} of disk {name}"
        ));
    }
    Ok(())
}

/// A clone loses the blocks that it shared with its parent's image `before`, and the parent has lost.
pub(super) fn inherit(clone: &mut Volume, parent: &Volume, before: &Image) {
    for block in unreadable(parent) {
        if clone.image[block] == before[block] {
            clone.image[block] = None;
        }
    }
}

/// Waits until `disk damage` lists exactly the unreadable blocks, and health counts them.
pub(super) async fn await_listed(
    site: &Site,
    volume: &Volume,
    is_lost: bool,
) -> Result<(), Failure> {
    let mut expected = Vec::from_iter(unreadable(volume).into_iter().map(|block| DamagedBytes {
        offset: volume.start + offset_of(block),
        length: offset_of(1),
        is_lost,
    }));
    let bytes = offset_of(expected.len());
    DamagedBytes::coalesce(&mut expected);
    let is_listed = async || {
        let listed = site
            .client()
            .damaged_ranges(volume.name)
            .await
            .map_err(text)?;
        if listed != expected {
            return Err(format!("{listed:?} is listed instead of {expected:?}"));
        }
        let health = site.health_of(volume.name).await?;
        let is_counted = match is_lost {
            // What a clone inherits is counted once, for its parent.
            true if volume.name == CLONE => health.unavailable_bytes == 0,
            true => {
                health.unavailable_bytes == 0 && health.lost_bytes == bytes + volume.kept_lost_bytes
            }
            false => (health.unavailable_bytes > 0) == (bytes > 0) && health.lost_bytes == 0,
        };
        (is_counted.then_some(()))
            .ok_or_else(|| format!("{bytes} bytes are listed, but health is {health:?}"))
    };
    let what = format!("the damage of disk {}", volume.name);
    site.until((LOSS, &what), is_listed).await
}

/// What `disk damage --accept-loss` sends.
async fn try_accept(site: &Site) -> Result<(), String> {
    site.note("the operator accepts the loss");
    let client = site.client();
    client.accept_loss(&[], |_| {}).await.map_err(text)?;
    let accepted = client.accept_corruption(&[], |_| {}).await.map_err(text)?;
    match &accepted.awaited[..] {
        [] => Ok(()),
        nodes => Err(format!("it waits for {nodes:?}")),
    }
}

pub(super) async fn accept(site: &Site) -> Result<(), Failure> {
    let accept = async || try_accept(site).await;
    site.until((LOSS, "accepting the loss"), accept).await
}

/// Overwrites the unreadable blocks, after which nothing may be listed.
pub(super) async fn overwrite(
    site: &Site,
    (volume, has_clone): (&mut Volume, bool),
    random: &mut Random,
) -> Result<(), Failure> {
    let blocks = unreadable(volume);
    if has_clone {
        volume.kept_lost_bytes = offset_of(blocks.len());
    }
    let runs = blocks.chunk_by(|one, next| one + 1 == *next);
    let ranges = Vec::from_iter(runs.map(|run| run[0]..run[0] + run.len()));
    volume.write(site, &ranges, random).await?;
    await_listed(site, volume, true).await
}

/// Destroys all copies of one of the newest records of the write log.
pub(super) fn destroy_log_record(site: &Site, random: &mut Random) {
    let rows = survey::log_records(site).into_iter().rev();
    // The newest may be in dirty pages.
    let newest = rows.skip(3).filter(|row| row.pieces.len() == 3).take(8);
    for row in strikes::choose(newest.collect(), 1, random) {
        let destroyed = row
            .pieces
            .iter()
            .filter(|piece| strikes::destroy(site, piece));
        site.note(&format!(
            "a log record rots in {} copies",
            destroyed.count()
        ));
    }
}

/// After [`destroy_log_record`] and the holder's death: the disk is listed until the loss is accepted, and is
/// then served. The record's one write is missing at most. Its block then fails to read until it is overwritten.
pub(super) async fn give_up_log_record(
    site: &Site,
    volume: &mut Volume,
    random: &mut Random,
) -> Result<(), Failure> {
    let (node, mut is_accepted) = (site.any_node(random), false);
    let read = async || {
        let listed = site
            .client()
            .damaged_ranges(volume.name)
            .await
            .map_err(text)?;
        if listed.iter().any(|range| !range.is_lost) {
            is_accepted = true;
            try_accept(site).await?;
        }
        let read = volume.try_read(site, node).await;
        read.map_err(|cause| format!("{cause}; `disk damage` lists {listed:?}"))
    };
    let found = site
        .until((LOSS, "serving a disk whose log lacks a record"), read)
        .await?;
    if let [block] = volume.differences(&found)[..]
        && is_accepted
        && found[block].is_none()
    {
        volume.image[block] = None;
        volume.compare(found)?;
        await_listed(site, volume, true).await?;
        return overwrite(site, (volume, false), random).await;
    }
    volume.compare(found)
}
