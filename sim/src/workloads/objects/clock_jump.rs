//! On the healed cluster, the clock of a bucket's holder jumps past an object's expiry.
//!
//! Oracle `objects`: the object stays. This is not done under the faults, which may step most clocks.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_protocol::{DeleteObject, ObjectError, Precondition, VersionChoice};

use super::calls::Session;
use super::workload::{Kind, Workload};
use super::{bodies, clients};
use crate::oracles::ranges;

const KEY: &str = "lasting";
/// Far more than all steps of the faults together.
const LIFE_MS: u64 = 30 * 86_400_000;
const JUMP_MS: i64 = 40 * 86_400_000;
/// The holder's peers read its clock meanwhile.
const JUMP_LASTS: Duration = Duration::from_secs(2);

/// `None` if a step had no answer, or there is no bucket for it.
pub(super) async fn outlast(workload: &Arc<Workload>) -> Option<()> {
    let (cluster, world) = (&workload.cluster, workload.cluster.world());
    let mut buckets = workload.buckets().into_iter();
    let bucket = buckets.find(|bucket| bucket.kind == Kind::Plain)?;
    workload.in_session(&bucket, put).await?;
    let mut entries = ranges::buckets(cluster).await.ok()?.into_iter();
    let entry = entries.find(|entry| entry.disk.record.disk == bucket.id)?;
    let holder = entry.disk.record.attachments.first()?.session.node;
    let mut nodes = cluster.nodes().into_iter();
    let (index, _) = nodes.find(|(_, node)| node.id() == holder)?;
    world.step_wall(index, JUMP_MS);
    world.sleep(JUMP_LASTS).await;
    let found = workload.in_session(&bucket, find_and_delete).await;
    world.step_wall(index, -JUMP_MS);
    found
}

async fn put(session: Session) -> Option<()> {
    let (tag, staged) = session.stage(1).await?;
    let mut attributes = bodies::attributes(tag);
    attributes.expires = Some(clients::wall_after(&session.workload, LIFE_MS));
    let put = session.put_object(KEY, (tag, staged), attributes, Precondition::default());
    session.answer(("put", KEY), put.await).map(drop)
}

async fn find_and_delete(session: Session) -> Option<()> {
    let head = session.bucket.head(KEY, VersionChoice::Current).await;
    if matches!(head, Err(ObjectError::NoSuchKey)) {
        return session.fail("an object expired early because its holder's clock jumped");
    }
    session.answer(("head", KEY), head)?;
    let deletion = session.delete_object(DeleteObject {
        key: KEY.into(),
        ..DeleteObject::default()
    });
    session.answer(("delete", KEY), deletion.await)?;
    session.done("clock-jump")
}
