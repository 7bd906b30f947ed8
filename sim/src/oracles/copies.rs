//! After quiescence every live grain is on every writable member of its container, no two copies
//! differ, and each container has as many writable members as its policy says, one a node.
//! Coded blobs are handed to the oracle `fragments`.
//!
//! Does not: ask a placement for its domains; the oracle `replication` does.
//!
//! The look-up goes to the shard, the copies are read from the stores themselves: neither is asked
//! about the other.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_disk::{ReadError, Store};
use hedgerow_env::{BlobName, ContainerId, NodeId, StoreId};
use hedgerow_protocol::{BlobHeader, DiskRecord, MapView, MemberState, Placement, Roles, decode};

use super::losses::Losses;
use super::map::{self, Named, Units};
use super::place;
use super::sites::Sites;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

const ORACLE: &str = "copies";
/// For the finding and repairing of damage: a scrub goes over everything, repair tries a few times.
pub const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// A failure, and whether its container was moving: then the move has time to end.
pub(crate) struct Wrong {
    pub(crate) failure: Failure,
    pub(crate) is_moving: bool,
}

impl From<Failure> for Wrong {
    fn from(failure: Failure) -> Self {
        let is_moving = false;
        Self { failure, is_moving }
    }
}

pub(crate) async fn check_all(
    cluster: &ReadOnlyCluster,
    disks: &[DiskRecord],
    lost_disks: usize,
) -> Result<(), Wrong> {
    let losses = Losses::of(cluster, lost_disks);
    let mut gone = BTreeSet::new();
    for disk in disks {
        for container in map::containers(cluster, disk, ORACLE).await? {
            let named = map::named(cluster, disk, container, ORACLE).await?;
            let members = || named.placements.values().flat_map(|one| &one.members);
            if let Err(failure) = check_container(cluster, (disk, disks), &named, &losses).await {
                let again = map::named(cluster, disk, container, ORACLE).await?;
                let is_moving = again.placements != named.placements
                    || members().any(|member| member.state != MemberState::Active);
                return Err(Wrong { failure, is_moving });
            }
            let writable = members().filter(|member| member.state != MemberState::Resting);
            let stores = writable.map(|member| member.store);
            gone.extend(stores.filter(|store| losses.excuse(*store)));
        }
    }
    Ok(losses.bear(cluster, &gone, ORACLE)?)
}

/// Whether no writable member lacks a blob, but for those that are gone with their disks.
///
/// # Errors
/// A copy is missing that should be there, or a shard does not answer.
pub async fn lacking_elsewhere(
    cluster: &ReadOnlyCluster,
    disks: &[DiskRecord],
    lost_disks: usize,
) -> Result<(), Failure> {
    let losses = Losses::of(cluster, lost_disks);
    for disk in disks {
        for container in map::containers(cluster, disk, ORACLE).await? {
            let named = map::named(cluster, disk, container, ORACLE).await?;
            for view in &named.views {
                no_writable_member_lacks(cluster, view, &losses)?;
            }
        }
    }
    Ok(())
}

async fn check_container(
    cluster: &ReadOnlyCluster,
    (reader, disks): (&DiskRecord, &[DiskRecord]),
    named: &Named,
    losses: &Losses,
) -> Result<(), Failure> {
    for view in &named.views {
        no_writable_member_lacks(cluster, view, losses)?;
    }
    for (container, placement) in &named.placements {
        // A reverted clone refers to its ancestors' blobs.
        // Shared blobs outlive their disk.
        let owner = disks.iter().find(|disk| disk.disk == container.disk.home());
        let Some(disk) = owner.or(reader.policy.deduplication.then_some(reader)) else {
            let text = format!(
                "a map still refers to container {container}, though that container's disk is \
                 gone"
            );
            return Err(Failure::correctness(ORACLE, text));
        };
        check_policy(cluster, ([disk, reader], disks), *container, placement).await?;
    }
    for (blob, units) in &named.blobs {
        let placement = named.placements.get(&blob.container).ok_or_else(|| {
            Failure::correctness(
                ORACLE,
                format!("a map refers to blob {blob}, but its container has no placement"),
            )
        })?;
        if blob.container.scheme().is_some() {
            let whole =
                super::fragments::check_blob(cluster, *blob, units, placement, losses).await?;
            super::plaintext::check_decoded(disks, &whole)?;
            continue;
        }
        check_blob(cluster, *blob, units, placement, losses).await?;
        super::plaintext::check_blob(cluster, disks, *blob).await?;
    }
    Ok(())
}

/// The replication factors of its disk and of a reader, or every node where there are fewer; and
/// one member a node. It may have the copies of a relative or of another deduplicating disk; the
/// oracle `replication` knows which.
async fn check_policy(
    cluster: &ReadOnlyCluster,
    (users, disks): ([&DiskRecord; 2], &[DiskRecord]),
    container: ContainerId,
    placement: &Placement,
) -> Result<(), Failure> {
    let wrong = |text: String| {
        let members = placement.writable().map(|member| member.store);
        let members = place::all_placed(cluster, members);
        let text = format!("container {container} breaks its policy: {text}\n  members: {members}");
        Err(Failure::correctness(ORACLE, text))
    };
    let members: Vec<_> = placement.writable().collect();
    let nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
    if nodes.len() != members.len() {
        return wrong("two of its members are on the same node".into());
    }
    if let Some(scheme) = container.scheme() {
        let positions = super::stripes::positions(placement, members.iter().map(|it| &it.store));
        return match positions.len() == members.len() && positions.into_iter().eq(0..scheme.width())
        {
            true => Ok(()),
            false => wrong(format!(
                "it has not one member for each fragment of {scheme}"
            )),
        };
    }
    let factor = |disk: &DiskRecord| usize::from(disk.policy.replication_factor);
    for disk in users.into_iter().filter(|one| one.is_kept()) {
        if members.len() < factor(disk) && members.len() < hosts(cluster, disk).await {
            let (members, copies, name) = (members.len(), factor(disk), &disk.name);
            return wrong(format!(
                "it has only {members} members, though disk {name} asks for {copies} copies"
            ));
        }
    }
    let may_read = |one: &&DiskRecord| {
        one.family == container.family || one.policy.deduplication && users[0].policy.deduplication
    };
    let most = disks.iter().filter(may_read).chain(users).map(factor).max();
    if let Some(most) = most.filter(|most| members.len() > *most) {
        return wrong(format!(
            "it has {} members, though no disk asks for more than {most} copies",
            members.len()
        ));
    }
    Ok(())
}

/// How many running nodes may hold copies of `disk`.
async fn hosts(cluster: &ReadOnlyCluster, disk: &DiskRecord) -> usize {
    let sites = Sites::of(cluster, &disk.name).await;
    let hosts = cluster.nodes().into_iter().filter(|(index, _)| {
        cluster.plan().roles(*index).contains(Roles::HBLOCK)
            && sites.admit(&cluster.world().spec(*index).dc)
    });
    hosts.count()
}

/// Resting members take no new blobs, so they may lack some; writable ones may not.
fn no_writable_member_lacks(
    cluster: &ReadOnlyCluster,
    view: &MapView,
    losses: &Losses,
) -> Result<(), Failure> {
    for (blob, stores) in &view.incomplete {
        let home = view
            .placements
            .iter()
            .find(|(container, _)| *container == blob.container);
        let writable = home.iter().flat_map(|(_, placement)| placement.writable());
        if let Some(member) = writable
            .into_iter()
            .find(|member| stores.contains(&member.store) && !losses.excuse(member.store))
        {
            let store = place::placed(cluster, member.store);
            let text = format!(
                "blob {blob} was never copied to {store}: the cluster is at rest, and the shard \
                 still lists that copy as missing"
            );
            return Err(Failure::correctness(ORACLE, text));
        }
    }
    Ok(())
}

/// Header and payload of one copy, or why they cannot be read.
pub(super) async fn read_copy(
    store: &Store,
    blob: BlobName,
) -> Result<(BlobHeader, Bytes), String> {
    let whole = |encoded: &[u8]| {
        let length = decode::<BlobHeader>(encoded).map_or(0, |header| header.payload_bytes());
        Vec::from_iter(std::iter::once(
            0..usize::try_from(length).expect("about 1 MiB"),
        ))
    };
    let (header, mut parts) = match store.read_ranges(blob, &whole).await {
        Err(ReadError::Missing(_)) => return Err("the store does not have the blob".to_owned()),
        read => read.map_err(|error| format!("reading it fails: {error}"))?,
    };
    let header = decode(&header).map_err(|error| error.to_string())?;
    Ok((header, parts.swap_remove(0)))
}

async fn check_blob(
    cluster: &ReadOnlyCluster,
    blob: BlobName,
    units: &Units,
    placement: &Placement,
    losses: &Losses,
) -> Result<(), Failure> {
    let wrong = |store: StoreId, text: &str| {
        let store = place::placed(cluster, store);
        let text = format!("blob {blob} should be intact in {store}, but {text}");
        Failure::correctness(ORACLE, text)
    };
    let members: Vec<StoreId> = placement.writable().map(|member| member.store).collect();
    if members.len() < usize::from(placement.write_quorum) {
        let (count, quorum) = (members.len(), placement.write_quorum);
        let text =
            format!("blob {blob} has {count} members, fewer than its write quorum of {quorum}");
        return Err(Failure::correctness(ORACLE, text));
    }
    for member in members.into_iter().filter(|member| !losses.excuse(*member)) {
        let nodes = cluster.nodes();
        let stores = nodes.iter().flat_map(|(_, node)| node.stores());
        let Some(store) = stores.into_iter().find(|store| store.id() == member) else {
            return Err(wrong(member, "no running node has that store"));
        };
        let copy = read_copy(&store, blob)
            .await
            .map_err(|text| wrong(member, &text))?;
        check_units(&copy, units).map_err(|text| wrong(member, text))?;
    }
    Ok(())
}

/// Compares a whole blob with what the map expects of it.
pub(super) fn check_units(
    (header, payload): &(BlobHeader, Bytes),
    units: &Units,
) -> Result<(), &'static str> {
    for ((unit, expected), needed) in units {
        let Some((offset, length)) = header.unit_range(*unit) else {
            return Err("the copy lacks a unit that the map refers to");
        };
        let record = header.units[usize::from(*unit)];
        if !record.holds(*needed) {
            return Err("the store has trimmed data that the map still refers to");
        }
        let bytes = &payload[usize::try_from(offset).expect("small")..][..length as usize];
        if record.digest_of(bytes).0 != *expected {
            return Err("the copy's bytes do not match the digest in the map");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hedgerow_node::Limits;

    use super::*;

    #[test]
    fn the_rarest_scrub_leaves_time_to_repair_what_it_finds() {
        let pause = Duration::from_millis(Limits::chosen(|| 2).scrub_ms);
        // Clocks run up to a tenth too slow.
        let found = pause * 10 / 9;
        assert!(found + Duration::from_secs(5) <= PATIENCE, "{pause:?}");
    }
}
