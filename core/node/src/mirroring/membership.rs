//! Gives a secondary the members of the point that it is to copy.

use hedgerow_mirror::MemberDifference;
use hedgerow_protocol::{MemberIdentity, MemberShape, MirrorRecord, MirrorStep, PointId};

use super::link::Link;
use super::replies::failed;
use crate::control::AdminError;

/// Gives a secondary without disks the members of `point`.
pub(super) async fn create_disks(
    link: &Link,
    mirror: &MirrorRecord,
    point: PointId,
) -> Result<(), AdminError> {
    let driver = &link.driver;
    let description = link.describe(mirror.id, point).await?;
    let (name, shapes) = (description.mirror, description.members);
    // Under two names, a command that is copied to the other cluster would hit the wrong mirror.
    if (driver.control.mirrors().await?.iter()).any(|it| it.name == name && it.id != mirror.id) {
        return Err(failed(format!(
            "another mirror is called {name}: delete that one, or create this one again under \
             another name (CLI: --name)"
        )));
    }
    let added = driver
        .control
        .create_standbys(mirror, &shapes, (0..shapes.len()).collect())
        .await?;
    let is_original =
        |(at, it): (usize, &(_, MemberIdentity))| it.1 == MemberIdentity::original(at);
    // Every feature level has `Adopt`.
    let step = match added.iter().enumerate().all(is_original) {
        true => MirrorStep::Adopt(added.into_iter().map(|(disk, _)| disk).collect()),
        false => MirrorStep::AddMembers(added),
    };
    driver.control.mirror_step(mirror, step).await
}

/// Takes one step towards the members that `shapes` describe.
pub(super) async fn follow(
    link: &Link,
    mirror: &MirrorRecord,
    shapes: &[MemberShape],
    difference: MemberDifference,
) -> Result<(), AdminError> {
    let step = match difference.removed.is_empty() {
        true => MirrorStep::AddMembers(
            link.driver
                .control
                .create_standbys(mirror, shapes, difference.added)
                .await?,
        ),
        false => MirrorStep::RemoveMembers(difference.removed),
    };
    link.driver.control.mirror_step(mirror, step).await
}
