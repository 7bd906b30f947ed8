//! Reads a shard's containers for the reconciler, and makes its steps into PLACE commands.
//!
//! Invariant: one step reads a bounded number of rows, plus the blobs and history of one container.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{ContainerId, FamilyId, GroupId, Knob, PlacementEpoch, VirtualDiskId};
use hedgerow_protocol::{LEVEL_HEALING, LOG_INDEX, Layout, ShardCommand};

use super::rows::{BlobRow, ContainerRow, FeedRow, PlacementRow};
use super::split::Stage;
use super::tables::{self, standing_fence};
use super::work::{Cursor, page};
use super::{ShardMachine, keys, lost_blocks, query, split};
use crate::reconcile::{Census, Container, Member, OpenLog, Step, Walk};
use crate::state::{Pair, StateError, View};

/// Containers of one step.
const STEP_CONTAINERS: usize = 1024;
/// A step ends after the container in which it has read this many blobs and history rows.
const STEP_BLOBS: u64 = 65_536;

/// Gives `walk` the containers from `cursor` on, and moves the cursor; it is empty after the last.
///
/// Containers that a split hands over are counted, not changed, until their new shard is among
/// `shards`: so they are in some report of whoever asks the shards of the root's table.
pub(crate) fn step(
    view: &dyn View,
    cursor: &mut Cursor,
    shards: &BTreeSet<GroupId>,
    walk: &mut Walk,
) -> Result<(), StateError> {
    let shard = tables::shard(view)?;
    let stage = shard.as_ref().map_or(&Stage::Serves, |row| &row.stage);
    walk.is_splitting |= *stage != Stage::Serves;
    if matches!(stage, Stage::Receives { .. }) {
        walk.is_receiving = true;
        cursor.clear();
        return Ok(());
    }
    let counts_moved = matches!(stage, Stage::HandsOver { to, .. } if !shards.contains(to));
    let may_share_node = ShardMachine::feature_level(view)? >= LEVEL_HEALING;
    let mut blobs = 0;
    for (key, value) in next_rows(view, cursor, walk.only.as_ref())? {
        if blobs >= Knob::SurveyBlobs.of(STEP_BLOBS) {
            *cursor = key;
            break;
        }
        let id = keys::container_of_key(&key)?;
        let is_own = shard.as_ref().is_none_or(|row| row.refusal(id).is_none());
        let row = ContainerRow::decode(&value)?;
        if row.sharing.referenced_blocks > 0 && (is_own || counts_moved) {
            walk.note_references(id.disk);
        }
        if is_own || counts_moved {
            walk.note_lost(id.disk, lost_blocks::count(view, (id, &row), &mut blobs)?);
        }
        let Some(placement) = row
            .placement
            .as_ref()
            .filter(|it| (is_own || counts_moved) && !it.members.is_empty())
        else {
            continue;
        };
        let mut container = describe(id, &row, placement, may_share_node);
        walk.count_coding(&container, dead_bytes(&row));
        if walk.needs_census(&container) {
            container.census = Some(census(view, id, placement)?);
            blobs += row.live_blobs;
        }
        let Some(mut planned) = walk.visit(&container).filter(|_| is_own) else {
            if is_own {
                offer_tier_move(view, &row, placement, container, walk)?;
            }
            continue;
        };
        container.barred = query::retiring(view, id)?;
        if planned
            .targets
            .iter()
            .any(|target| container.barred.contains(&target.store))
        {
            match walk.plan_again(&container) {
                Some(other) => planned = other,
                None => continue,
            }
        }
        if let Some(command) = command(view, id, &row, placement, &planned)? {
            walk.queue.push(&planned, command);
        }
    }
    if cursor.is_empty() {
        walk.end();
    }
    Ok(())
}

/// The next containers of the shard, or of the disks `only`.
fn next_rows(
    view: &dyn View,
    cursor: &mut Cursor,
    only: Option<&BTreeSet<(FamilyId, VirtualDiskId)>>,
) -> Result<Vec<Pair>, StateError> {
    let limit = Knob::SurveyContainers.of(STEP_CONTAINERS);
    let Some(disks) = only else {
        return page(view, keys::CONTAINER, cursor, limit);
    };
    let mut from = Some(std::mem::take(cursor)).filter(|key| !key.is_empty());
    let resumed = from.as_deref().map(keys::container_of_key).transpose()?;
    let first = resumed.map(|it| (it.family, it.disk.home()));
    let mut rows = Vec::new();
    for disk in disks.iter().filter(|disk| first <= Some(**disk)) {
        tables::walk_containers(view, *disk, from.take(), |pair| {
            match rows.len() < limit {
                true => rows.push(pair.clone()),
                false => cursor.clone_from(&pair.0),
            }
            Ok(cursor.is_empty())
        })?;
        if !cursor.is_empty() {
            break;
        }
    }
    Ok(rows)
}

/// The part of a container's stored bytes that only a rewrite frees.
fn dead_bytes(row: &ContainerRow) -> u64 {
    let wasted = u128::from(row.stored_bytes) * u128::from(row.counted.wasted_blocks);
    u64::try_from(wasted / u128::from(row.counted.kept_blocks.max(1))).unwrap_or(row.stored_bytes)
}

fn offer_tier_move(
    view: &dyn View,
    row: &ContainerRow,
    placement: &PlacementRow,
    mut container: Container,
    walk: &mut Walk,
) -> Result<(), StateError> {
    let Some(reason) = walk.tier_reason(&container) else {
        return Ok(());
    };
    container.barred = query::retiring(view, container.id)?;
    if let Some(step) = walk.tier_step(&container, reason)
        && let Some(command) = command(view, container.id, row, placement, &step)?
    {
        walk.tiering.offer(reason, &container, step, command);
    }
    Ok(())
}

/// Ends a walk: counts as in flight what each store lacks whose feed lists no missing blob up to the
/// log index `horizon`.
pub(crate) fn count_in_flight(
    view: &dyn View,
    horizon: u64,
    walk: &mut Walk,
) -> Result<(), StateError> {
    let horizon = split::position(view, horizon)?;
    for store in walk.lagging.keys().copied().collect::<Vec<_>>() {
        let mut is_behind = false;
        tables::walk(view, &keys::feed_of(store), None, |(key, value)| {
            let is_old = keys::feed_position(key)?.index <= horizon;
            is_behind = is_old && matches!(FeedRow::decode(value)?, FeedRow::Incomplete(_));
            Ok(is_old && !is_behind)
        })?;
        if !is_behind {
            walk.count_in_flight(store);
        }
    }
    Ok(())
}

fn describe(
    id: ContainerId,
    row: &ContainerRow,
    placement: &PlacementRow,
    may_share_node: bool,
) -> Container {
    let members = placement.members.iter().map(|member| Member {
        store: member.store,
        node: member.node,
        state: member.state,
        position: member.position,
        missing: member.missing,
        missing_bytes: member.missing_bytes,
    });
    let mut container = Container {
        id,
        members: members.collect(),
        write_quorum: placement.write_quorum,
        live_blobs: row.live_blobs,
        stored_bytes: row.stored_bytes,
        pinned_domain: row.sharing.pinned_domain(),
        may_share_node,
        barred: Vec::new(),
        census: None,
        log: (row.open_quorum().filter(|_| id.index == LOG_INDEX)).map(
            |(quorum, is_loss_accepted)| OpenLog {
                quorum,
                is_loss_accepted,
            },
        ),
    };
    container.census = Census::from_counters(&container);
    container
}

fn census(
    view: &dyn View,
    id: ContainerId,
    placement: &PlacementRow,
) -> Result<Census, StateError> {
    let mut bytes_by_holders = BTreeMap::new();
    tables::walk(view, &keys::blobs_of(id), None, |(_, value)| {
        let blob = BlobRow::decode(value)?;
        let held = placement
            .members
            .iter()
            .map(|member| blob.is_held_by(member.slot));
        *bytes_by_holders.entry(Census::holders(held)).or_default() += u64::from(blob.stored_bytes);
        Ok(true)
    })?;
    Ok(Census(bytes_by_holders))
}

/// `None` if the disk was deleted and has no pins here, or the step has to wait until a staged range is closed.
fn command(
    view: &dyn View,
    container: ContainerId,
    row: &ContainerRow,
    placement: &PlacementRow,
    step: &Step,
) -> Result<Option<ShardCommand>, StateError> {
    let floor = tables::floor(view, container.disk)?;
    let stays = |store| step.members.iter().any(|member| member.store == store);
    let is_deleted = floor.as_ref().is_some_and(|floor| floor.deleted);
    if is_deleted && !row.sharing.has_pins() || row.staged_leaver(stays).is_some() {
        return Ok(None);
    }
    let home = tables::container(view, container.home())?;
    let fence = standing_fence(floor.as_ref(), home.as_ref()).filter(|_| !is_deleted);
    Ok(Some(ShardCommand::Place {
        container,
        generation: fence.map_or(placement.generation, |fence| fence.generation),
        epoch: PlacementEpoch(placement.epoch.0 + 1),
        members: step.members.clone(),
        layout: match container.scheme() {
            Some(_) => Layout::coded(step.positions.iter().copied()),
            None => Layout::Replicated {
                copies: step.copies,
            },
        },
        write_quorum: step.write_quorum,
        lost: step.lost.clone(),
    }))
}
