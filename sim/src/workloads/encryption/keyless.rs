//! Background work of a node that has no keys, which must hand encrypted disks to a proxy.
//!
//! Every simulated node has a proxy and the key service, so this runs a second, keyless compactor on
//! some node. It races with the real one, as the compactor of a deposed leader does.
//! Does not: judge anything. The workloads read the disks that it rewrites.

use std::time::Duration;

use hedgerow_node::Node;
use hedgerow_protocol::{
    CodingCursor, CodingQuery, Encryption, RootAnswer, RootQuery, ShardReply, ShardRequest,
    SnapshotAnswer, SnapshotQuery,
};
use hedgerow_proxy::{Compactor, FlattenProgress};

use super::{CANARY, PATIENCE, first_container};
use crate::cluster::console::Console;
use crate::view::asking::ASK_TIMEOUT;

/// A flattening begins no step after this long.
const TURN: Duration = Duration::from_secs(2);

/// Takes a turn at a pending flattening and at a conversion, or else compacts the canary disk.
pub(super) async fn take_turn(console: &Console, compacts: bool) -> Option<()> {
    let (node, plan) = (console.any_node()?, console.cluster().plan());
    let codes = plan.has_erasure() && plan.policy.encryption != Encryption::None;
    let own = node.clone();
    let working = async move {
        let groups = own.groups();
        let compactor = Compactor::new(own.env().clone(), groups.rpc().clone(), groups.clone());
        if compacts {
            return vec![compact(&own, &compactor).await];
        }
        let mut notes = vec![flatten(&own, &compactor).await];
        if codes {
            notes.push(code(&own, &compactor).await);
        }
        notes
    };
    let notes = console.run_on(&node, PATIENCE, Box::pin(working)).await?;
    for note in notes.into_iter().flatten() {
        console.note(format!("a node without keys: {note}"));
    }
    Some(())
}

async fn compact(node: &Node, compactor: &Compactor) -> Option<String> {
    let query = RootQuery::DiskByName(CANARY.into());
    let Ok(RootAnswer::Disk(Some(disk))) = node.groups().root_query(query, ASK_TIMEOUT).await
    else {
        return None;
    };
    let ended = compactor.compact(first_container(&disk), true).await;
    Some(format!("compacting {CANARY}: {ended:?}"))
}

async fn flatten(node: &Node, compactor: &Compactor) -> Option<String> {
    let query = RootQuery::Snapshots(SnapshotQuery::Flattens);
    let answer = node.groups().root_query(query, ASK_TIMEOUT).await;
    let Ok(RootAnswer::Snapshots(SnapshotAnswer::Flattens(clones))) = answer else {
        return None;
    };
    let clone = (clones.iter()).find(|clone| clone.disk.policy.encryption != Encryption::None)?;
    let (mut progress, until) = (FlattenProgress::default(), node.env().now() + TURN);
    let ended = compactor.flatten(clone, &mut progress, until).await;
    Some(format!("flattening {}: {ended:?}", clone.disk.name))
}

async fn code(node: &Node, compactor: &Compactor) -> Option<String> {
    let groups = node.groups();
    for group in groups.directory().shards() {
        let request = ShardRequest::Coding(CodingQuery::Jobs { after: None });
        if let Ok(ShardReply::CodingJobs(page)) = groups.shard(group, request, ASK_TIMEOUT).await
            && let Some(job) = page.jobs.last()
        {
            let ended = compactor.code(*job, CodingCursor::default()).await;
            return Some(format!("coding {}: {ended:?}", job.target));
        }
    }
    None
}
