//! A drill: closed clones of all disks of a mirror, from one finished point.
//!
//! Invariants: the point is held while it is cloned, since the next round would delete it; a failed
//! drill deletes its own clones and no other disk, and names what it could not remove.

use futures_util::future::join_all;
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, Extensions, MirrorMember, MirrorPoint, MirrorReply,
    MirrorReport, MirrorRequest, MirrorRole, NewClone, SnapshotRef, SnapshotRequest, TAG_CLOSED,
    check_disk_name,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode};

/// Points that are tried. Each lasts about a second at least, and holding it takes one round trip.
const ATTEMPTS_MAX: usize = 16;

/// The clones that a drill has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct MirrorDrill {
    /// The mirror's name.
    pub mirror: String,
    /// The name of the snapshots that were cloned.
    pub point: String,
    /// Their age when the drill began, rounded up. An unknown age counts from 1970.
    pub age_seconds: u64,
    /// The clones' names. Disks and shares are closed, and buckets private.
    pub disks: Vec<String>,
    /// The primary's names of the members that have no clone, because this cluster left them out.
    pub left_out_disks: Vec<String>,
}

/// One attempt, on one point.
struct Drill<'a> {
    client: &'a AdminClient,
    members: &'a [MirrorMember],
    point: &'a MirrorPoint,
    /// The clones' names, one for each member.
    names: Vec<String>,
    /// Unique to this attempt.
    hold: String,
}

impl AdminClient {
    /// Clones every disk of a mirror from this cluster's newest finished point, under its name with
    /// `suffix`. The mirror goes on meanwhile.
    ///
    /// # Errors
    /// `NotFound`, `Exists`, `Invalid`, `QuotaExceeded`, `Unavailable` before the first point, or
    /// no answer.
    pub async fn drill_mirror(&self, name: &str, suffix: &str) -> Result<MirrorDrill, AdminError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(drill) = self.try_drill(name, suffix).await? {
                return Ok(drill);
            }
        }
        let message = format!("each point of mirror {name} was replaced before it could be held");
        Err(AdminError::new(ErrorCode::Unavailable, message))
    }

    /// `None` if the point was deleted before it was held.
    #[inline(never)]
    fn try_drill<'a>(
        &'a self,
        name: &'a str,
        suffix: &'a str,
    ) -> BoxFuture<'a, Result<Option<MirrorDrill>, AdminError>> {
        Box::pin(async move {
            let invalid = |message: String| AdminError::new(ErrorCode::Invalid, message);
            if suffix.is_empty() {
                return Err(invalid("a drill needs a suffix, such as -drill".into()));
            }
            let MirrorReport { record, now, .. } = self.mirror_to_drill(name).await?;
            let Some(point) = record.points.last() else {
                let message = format!("mirror {name} has no finished point yet");
                return Err(AdminError::new(ErrorCode::Unavailable, message));
            };
            let (members, mut names) = (record.members_in(point), Vec::new());
            for member in &members {
                let clone = format!("{}{suffix}", member.name);
                check_disk_name(&clone).map_err(invalid)?;
                names.push(clone);
            }
            let drill = Drill {
                client: self,
                members: &members,
                point,
                names,
                hold: format!("drill-{:016x}", self.nonce_or_drawn(None)),
            };
            let is_done = drill.run().await?;
            Ok(is_done.then_some(MirrorDrill {
                mirror: name.to_owned(),
                point: point.name.clone(),
                age_seconds: now
                    .0
                    .checked_sub(point.as_of.0)
                    .unwrap_or(now.0)
                    .div_ceil(1000),
                disks: drill.names,
                left_out_disks: match record.role {
                    MirrorRole::Secondary(_) => record.left_out_names(),
                    _ => record.left_out_by_primary(),
                },
            }))
        })
    }

    async fn mirror_to_drill(&self, name: &str) -> Result<MirrorReport, AdminError> {
        let request = Box::new(MirrorRequest::List(Some(name.to_owned())));
        let reply = self.call(AdminRequest::Mirrors(request)).await?;
        if let AdminReply::Mirrors(answer) = &reply
            && let MirrorReply::Mirrors(reports) = &**answer
        {
            let message = format!("no mirror is called {name:?}");
            let missing = AdminError::new(ErrorCode::NotFound, message);
            return reports.first().cloned().ok_or(missing);
        }
        Err(AdminError::unexpected(&reply))
    }
}

impl Drill<'_> {
    /// False if the point is gone.
    async fn run(&self) -> Result<bool, AdminError> {
        let outcome = match self.set_holds(true).await {
            Ok(true) => self.clone_all().await.map(|()| true),
            Err(error) if error.code == ErrorCode::Forbidden => return Err(error),
            other => other,
        };
        let Err(mut error) = self.set_holds(false).await else {
            return outcome;
        };
        let before = match outcome {
            Ok(true) => "the clones were made".to_owned(),
            Ok(false) => "no clone was made".to_owned(),
            Err(first) => first.message,
        };
        error.message = format!(
            "{before}; the hold {} may be left on the snapshots {}: {}",
            self.hold, self.point.name, error.message
        );
        Err(error)
    }

    /// On all members at once. Returns whether all still have the point.
    async fn set_holds(&self, is_held: bool) -> Result<bool, AdminError> {
        let mut requests = Vec::new();
        for member in self.members {
            requests.push(self.set_hold(member, is_held));
        }
        let mut results = join_all(requests).await.into_iter();
        results.try_fold(true, |all, result| result.map(|exists| all && exists))
    }

    async fn set_hold(&self, member: &MirrorMember, is_held: bool) -> Result<bool, AdminError> {
        let request = &SnapshotRequest::Hold {
            snapshot: SnapshotRef {
                id: self.point.snapshot_of(member.disk),
                label: format!("{}@{}", member.name, self.point.name),
            },
            hold: self.hold.clone(),
            is_held,
        };
        let attempt = || async move {
            match self.client.call_snapshots(request.clone()).await {
                Err(error) if error.code == ErrorCode::NotFound => Ok(false),
                result => result.map(|_| true),
            }
        };
        self.client.with_retries(attempt).await
    }

    /// Tells this attempt's clones from other disks, also after a reply was lost.
    fn description(&self) -> String {
        format!("{} of {}", self.hold, self.point.name)
    }

    async fn clone_all(&self) -> Result<(), AdminError> {
        for (position, member) in self.members.iter().enumerate() {
            let mut extensions = Extensions::default();
            extensions.set(TAG_CLOSED, Vec::new());
            let request = SnapshotRequest::Clone(Box::new(NewClone {
                nonce: self.client.nonce_or_drawn(None),
                disk: member.name.clone(),
                snapshot: Some(self.point.name.clone()),
                name: self.names[position].clone(),
                size_bytes: None,
                is_read_only: false,
                edit: DiskEdit {
                    description: Some(self.description()),
                    ..DiskEdit::default()
                },
                extensions,
            }));
            let send = || self.client.call_snapshots(request.clone());
            if let Err(error) = self.client.with_retries(send).await {
                return Err(self.undo(&self.names[..=position], error).await);
            }
        }
        Ok(())
    }

    /// Deletes the clones of these names, and adds those that may be left to `error`.
    async fn undo(&self, names: &[String], mut error: AdminError) -> AdminError {
        for (position, name) in names.iter().enumerate() {
            if let Err(cause) = self.client.with_retries(|| self.delete_clone(name)).await {
                let left = names[position..].join(", ");
                error.message = format!("{}; {left} may be left: {cause}", error.message);
                break;
            }
        }
        error
    }

    async fn delete_clone(&self, name: &str) -> Result<(), AdminError> {
        let disk = match self.client.find_disk(name).await {
            Ok(disk) if disk.description.ends_with(&self.description()) => disk,
            Err(error) if error.code != ErrorCode::NotFound => return Err(error),
            _ => return Ok(()),
        };
        Box::pin(self.client.delete_leftover(&disk)).await
    }
}
