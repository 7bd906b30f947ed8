//! Requests on mirrors.
//!
//! Invariant: a change names the id and the revision that its caller saw, so it cannot reach a
//! mirror whose role has changed since.

mod advice;
mod alerts;
mod mirror;
mod waiting;

use hedgerow_protocol::{
    AdminReply, AdminRequest, MemberChange, MemberPosition, MirrorAction, MirrorCursor, MirrorId,
    MirrorReply, MirrorRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::alerts::mirror_alerts;
pub use self::mirror::{DiskMirror, Mirror, MirrorTransfer};
pub use self::waiting::MirrorGoal;
use crate::{AdminClient, AdminError, ErrorCode};

/// The interval of a mirror that is created without one.
const EVERY_SECONDS_DEFAULT: u64 = 300;

/// A mirror to be created, with this cluster as its primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MirrorSpec {
    /// Its name; by default that of the first disk.
    pub name: Option<String>,
    /// Its disks, shares and buckets.
    #[schema(min_items = 1, max_items = 64)]
    pub disks: Vec<String>,
    /// The peer that keeps the standby copy.
    pub peer: String,
    /// The interval between points; 300 by default.
    #[schema(minimum = 1, maximum = 2_592_000)]
    pub every_seconds: Option<u64>,
}

/// The result of comparing a mirror's two copies, or a part of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct MirrorVerification {
    /// The bytes that were compared.
    pub bytes: u64,
    /// The rows of shares and buckets that were compared.
    pub rows: u64,
    /// One sentence for each difference.
    pub differences: Vec<String>,
    /// The `cursor` of the next part; `null` after the last.
    pub next_cursor: Option<String>,
}

fn cursor_text(MirrorCursor { member, position }: MirrorCursor) -> String {
    match position {
        MemberPosition::Start => member.to_string(),
        MemberPosition::Blocks(offset) => format!("{member}-{offset}"),
        MemberPosition::Rows(part, key) => format!("{member}-{part}-{}", hex::encode(key)),
    }
}

fn parse_cursor(text: &str) -> Option<MirrorCursor> {
    let mut fields = text.splitn(3, '-');
    let member = fields.next()?.parse().ok()?;
    let position = match (fields.next(), fields.next()) {
        (None, _) => MemberPosition::Start,
        (Some(offset), None) => MemberPosition::Blocks(offset.parse().ok()?),
        (Some(part), Some(key)) => MemberPosition::Rows(part.parse().ok()?, hex::decode(key).ok()?),
    };
    Some(MirrorCursor { member, position })
}

fn mirrors_in(reply: &AdminReply) -> Result<Vec<Mirror>, AdminError> {
    if let AdminReply::Mirrors(inner) = reply
        && let MirrorReply::Mirrors(reports) = &**inner
    {
        return Ok(reports.iter().map(Mirror::from).collect());
    }
    Err(AdminError::unexpected(reply))
}

fn only(mut mirrors: Vec<Mirror>, name: &str) -> Result<Mirror, AdminError> {
    let missing = || AdminError::new(ErrorCode::NotFound, format!("no mirror is called {name:?}"));
    mirrors.pop().ok_or_else(missing)
}

impl AdminClient {
    async fn call_mirrors(&self, request: MirrorRequest) -> Result<Vec<Mirror>, AdminError> {
        mirrors_in(&self.call(AdminRequest::Mirrors(request.into())).await?)
    }

    /// Every mirror, by name.
    ///
    /// # Errors
    /// `Forbidden`, or no answer.
    pub async fn list_mirrors(&self) -> Result<Vec<Mirror>, AdminError> {
        self.call_mirrors(MirrorRequest::List(None)).await
    }

    /// The mirror of this name.
    ///
    /// # Errors
    /// `NotFound`, `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn show_mirror(&self, name: &str) -> Result<Mirror, AdminError> {
        let request = MirrorRequest::List(Some(name.into()));
        only(self.call_mirrors(request).await?, name)
    }

    /// Sets [`DiskMirror::no_copy`] for the member `name`, if the caller may see its mirror.
    pub(crate) async fn note_missing_copy(&self, name: &str, mark: Option<&mut DiskMirror>) {
        if let Some(mark) = mark.filter(|it| !it.standby)
            && let Ok(mirror) = Box::pin(self.show_mirror(&mark.name)).await
            && mirror.left_out_disks.iter().any(|it| it == name)
        {
            let cause = mirror
                .error
                .as_deref()
                .unwrap_or("it is being copied again");
            mark.no_copy = Some(format!("{} has no copy of it: {cause}", mirror.peer));
        }
    }

    /// Creates a mirror, without waiting for the peer. A repeat with the same `nonce` is harmless.
    ///
    /// # Errors
    /// `Exists`, `NotFound`, `Invalid`, `Forbidden`, `NeedsUpgrade`, or no answer.
    pub async fn create_mirror(
        &self,
        spec: MirrorSpec,
        nonce: Option<u64>,
    ) -> Result<Mirror, AdminError> {
        let Some(first) = spec.disks.first() else {
            return Err(AdminError::new(ErrorCode::Invalid, "a mirror needs a disk"));
        };
        let name = spec.name.unwrap_or_else(|| first.clone());
        let every_seconds = spec.every_seconds.unwrap_or(EVERY_SECONDS_DEFAULT);
        let request = MirrorRequest::Create {
            id: MirrorId(self.nonce_or_drawn(nonce)),
            name: name.clone(),
            disks: spec.disks,
            peer: spec.peer,
            every_ms: every_seconds.saturating_mul(1000),
        };
        only(self.call_mirrors(request).await?, &name)
    }

    /// Changes a mirror that is still as `seen`, without waiting for the peer or for a revert.
    /// Returns its new state, or after a deletion its last one.
    ///
    /// # Errors
    /// `Changed`, a refusal that names the cause, or no answer.
    pub async fn change_mirror(
        &self,
        seen: &Mirror,
        action: MirrorAction,
    ) -> Result<Mirror, AdminError> {
        let request = MirrorRequest::Change {
            name: seen.name.clone(),
            id: seen.record.id,
            revision: seen.record.revision,
            nonce: self.nonce_or_drawn(None),
            action,
        };
        let changed = self.call_mirrors(request).await?;
        match action {
            MirrorAction::Delete { .. } => Ok(seen.clone()),
            _ => only(changed, &seen.name),
        }
    }

    /// Adds disks, shares or buckets to a mirror that is still as `seen`, at its primary.
    ///
    /// # Errors
    /// As [`AdminClient::change_mirror`].
    pub async fn add_to_mirror(
        &self,
        seen: &Mirror,
        disks: Vec<String>,
    ) -> Result<Mirror, AdminError> {
        let change = MemberChange::new(&seen.record, self.nonce_or_drawn(None), disks);
        let request = MirrorRequest::AddMembers(change);
        only(self.call_mirrors(request).await?, &seen.name)
    }

    /// Removes some in the same way. Both clusters keep them as ordinary disks.
    ///
    /// # Errors
    /// As [`AdminClient::change_mirror`].
    pub async fn remove_from_mirror(
        &self,
        seen: &Mirror,
        disks: Vec<String>,
    ) -> Result<Mirror, AdminError> {
        let change = MemberChange::new(&seen.record, self.nonce_or_drawn(None), disks);
        let request = MirrorRequest::RemoveMembers(change);
        only(self.call_mirrors(request).await?, &seen.name)
    }

    /// Compares one part of the newest point that both clusters have; the first without `cursor`.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Unavailable` if the peer or the point is gone, or no answer.
    pub async fn compare_mirror(
        &self,
        name: &str,
        cursor: Option<&str>,
    ) -> Result<MirrorVerification, AdminError> {
        let Some(from) = cursor.map_or_else(|| Some(MirrorCursor::default()), parse_cursor) else {
            let text = "cursor: use the `next_cursor` of the previous part";
            return Err(AdminError::new(ErrorCode::Invalid, text));
        };
        let name = name.to_owned();
        let request = MirrorRequest::Verify { name, from };
        let reply = self.call(AdminRequest::Mirrors(request.into())).await?;
        if let AdminReply::Mirrors(inner) = &reply
            && let MirrorReply::Compared(part) = &**inner
        {
            return Ok(MirrorVerification {
                bytes: part.bytes,
                rows: part.rows,
                differences: part.differences.clone(),
                next_cursor: part.next.clone().map(cursor_text),
            });
        }
        Err(AdminError::unexpected(&reply))
    }
}
