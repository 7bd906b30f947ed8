//! Every live coded blob survives the loss of any m members: its fragments are read from the stores, and
//! decoded from every set of k. All through a run, each holder has the fragment of its own position.
//!
//! A lost node, rack or data centre leaves one of those sets: `copies` demands one member a node, and
//! `commits` and `replication` at most m in a failure domain.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hedgerow_env::{BlobName, PlacementEpoch, StoreId};
use hedgerow_erasure::Blob;
use hedgerow_node::Node;

use super::copies::{check_units, read_copy};
use super::losses::Losses;
use super::map::Units;
use super::{place, stripes};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;

pub(crate) const ORACLE: &str = "fragments";
/// Between two looks at the holders' positions.
const PAUSE: Duration = Duration::from_secs(1);

/// Reads the fragment of each writable member that is not lost. Returns the decoded blob.
pub(super) async fn check_blob(
    cluster: &ReadOnlyCluster,
    blob: BlobName,
    units: &Units,
    placement: &hedgerow_protocol::Placement,
    losses: &Losses,
) -> Result<Blob, Failure> {
    let wrong = |text: &str| {
        let members = place::members(placement, |store| place::placed(cluster, store));
        let text = format!("blob {blob} is coded, but {text}\n  members: {members}");
        Failure::correctness(ORACLE, text)
    };
    let stores = Vec::from_iter(cluster.nodes().iter().flat_map(|(_, node)| node.stores()));
    let mut fragments = Vec::new();
    for (index, member) in placement.members.iter().enumerate() {
        if member.state == hedgerow_protocol::MemberState::Resting || losses.excuse(member.store) {
            continue;
        }
        let (id, position) = (member.store, placement.layout.position(index));
        let store = stores.iter().find(|store| store.id() == id);
        let store = store.ok_or_else(|| wrong(&format!("no running node has {id}")))?;
        let unread = |text| {
            let holder = place::placed(cluster, id);
            wrong(&format!("fragment {position} is not in {holder}: {text}"))
        };
        fragments.push((position, read_copy(store, blob).await.map_err(unread)?));
    }
    let whole = decode_every_way(blob, &fragments).map_err(|text| wrong(&text))?;
    check_units(&whole, units).map_err(wrong)?;
    Ok(whole)
}

/// The blob that every k of these fragments decode to. Each comes with the position that it should have.
fn decode_every_way(name: BlobName, fragments: &[(u8, Blob)]) -> Result<Blob, String> {
    let needed = u32::from(name.container.read_quorum());
    let mut whole = None;
    for set in (0..1_u32 << fragments.len()).filter(|set| set.count_ones() == needed) {
        let kept = (0..fragments.len()).filter(|at| (set >> at) & 1 == 1);
        let (positions, kept): (Vec<u8>, Vec<Blob>) = kept.map(|at| fragments[at].clone()).unzip();
        let decoded = hedgerow_erasure::decode(&kept);
        let decoded =
            decoded.ok_or_else(|| format!("its fragments {positions:?} do not decode"))?;
        if *whole.get_or_insert_with(|| decoded.clone()) != decoded {
            return Err(format!(
                "its fragments {positions:?} decode to another blob"
            ));
        }
    }
    let whole = whole.ok_or_else(|| format!("only {} fragments are left", fragments.len()))?;
    let expected = hedgerow_erasure::encode(&whole.0, &whole.1);
    match (fragments.iter()).find(|(at, found)| expected[usize::from(*at)] != *found) {
        Some((at, _)) => Err(format!("the member at position {at} has another fragment")),
        None => Ok(whole),
    }
}

/// A shard counts a store as the holder of one fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    name: BlobName,
    store: StoreId,
    position: Option<u8>,
    epoch: PlacementEpoch,
}

/// Compares each new claim with its store, until one is wrong or the faults are no longer survivable.
/// Sets `has_coded` once there is a claim.
pub(crate) async fn watch(
    cluster: &ReadOnlyCluster,
    has_coded: &AtomicBool,
) -> Result<(), Failure> {
    let (mut seen, mut suspects) = (BTreeSet::new(), BTreeSet::new());
    while cluster.survival().is_survivable() {
        let claims = claims(cluster).await;
        has_coded.fetch_or(!claims.is_empty(), Ordering::Relaxed);
        // The same claim before and after the store was read held all the time between.
        if let Some(Claim {
            name,
            store,
            position,
            ..
        }) = claims.intersection(&suspects).next()
        {
            let store = place::placed(cluster, *store);
            let counted = position.map_or("none".to_owned(), |it| format!("fragment {it}"));
            let text = format!(
                "blob {name} has another fragment in {store} than its shard counts there: {counted}"
            );
            return Err(Failure::correctness(ORACLE, text));
        }
        let new = Vec::from_iter(claims.difference(&seen).copied());
        for (index, node) in cluster.nodes() {
            if !new.is_empty() && !cluster.may_look_damaged(index) {
                let reading = on_node(
                    cluster.world(),
                    &node,
                    contradicted(node.clone(), new.clone()),
                );
                suspects.extend(reading.await.unwrap_or_default());
            }
        }
        seen.extend(new);
        cluster.world().sleep(PAUSE).await;
    }
    Ok(())
}

async fn claims(cluster: &ReadOnlyCluster) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    for companion in stripes::of_leaders(cluster).await {
        for (&name, holders) in &companion.blobs {
            claims.extend(holders.iter().map(|&store| Claim {
                name,
                store,
                position: companion.placement.position_of(store),
                epoch: companion.placement.epoch,
            }));
        }
    }
    claims
}

/// The claims for which a store of `node` has another fragment. It may have none, since blobs die.
async fn contradicted(node: Node, claims: Vec<Claim>) -> Vec<Claim> {
    let (mut wrong, stores) = (Vec::new(), node.stores());
    for claim in claims {
        if let Some(store) = stores.iter().find(|store| store.id() == claim.store)
            && let Ok((header, _)) = read_copy(store, claim.name).await
            && header.position() != claim.position
        {
            wrong.push(claim);
        }
    }
    wrong
}
