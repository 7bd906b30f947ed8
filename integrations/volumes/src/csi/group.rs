//! [`Group`]: takes, finds and deletes a snapshot of several volumes at one instant.
//!
//! The cluster takes temporary snapshots of all volumes at once. Each is then cloned into a member,
//! which is an ordinary CSI snapshot. A retry finds the temporary snapshots by their name.
//!
//! Invariants: a group exists only if all its members do, and show the same instant; the temporary
//! snapshots are deleted only once it does, or has failed for good. A member can be deleted by
//! itself; the others then stay until they, or the group, are deleted.

use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::controller::Controller;
use crate::disk::{Disk, Label, Membership};
use crate::error::{Kind, Result, found};
use crate::names;
use crate::options::Options;
use crate::volumes::{NewDisk, path};

/// The cluster's limit on the disks of one snapshot.
const VOLUMES_MAX: usize = 64;
/// The temporary snapshots of a call that is never retried expire after this time.
const KEEP_SECONDS: u64 = 3600;

pub(super) struct Group<'a> {
    pub(super) controller: &'a Controller,
    pub(super) id: &'a str,
}

/// The temporary snapshot of one volume.
#[derive(Deserialize)]
struct Taken {
    id: u64,
    /// Identifies the consistency group: snapshots that were taken atomically share this value.
    group: String,
    size_bytes: u64,
}

/// A clone names its snapshot by name, which another controller may have taken anew meanwhile. Such
/// a clone is no member. A flattened one has no parent.
fn membership(disk: &Disk) -> Option<Membership> {
    let label = disk.label()?;
    let is_meant = |parent: &Value| parent["snapshot_id"].as_u64() == label.snapshot_id;
    (label.group).filter(|_| disk.parent.as_ref().is_none_or(is_meant))
}

/// Whether `members` are a whole group.
pub(super) fn is_complete(members: &[Disk]) -> bool {
    let first = members.first().and_then(membership);
    (first.as_ref()).is_some_and(|first| first.members == members.len())
        && members.iter().all(|disk| membership(disk) == first)
}

/// Whether `members` are what the deletion of other members has left.
fn is_remainder(members: &[Disk]) -> bool {
    let mut labels = members.iter().filter_map(Disk::label);
    labels.any(|label| label.is_kept) && !is_complete(members)
}

/// Sorted, so that the order in a request does not matter.
fn checked(mut volumes: Vec<String>) -> Result<Vec<String>> {
    if volumes.is_empty() {
        return Err(Kind::Invalid.because("source_volume_ids is missing"));
    }
    if volumes.len() > VOLUMES_MAX {
        return Err(Kind::Refused.because(format!("a group has at most {VOLUMES_MAX} volumes")));
    }
    volumes.sort();
    if let Some(pair) = volumes.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Kind::Invalid.because(format!("{:?} is in the group twice", pair[0])));
    }
    volumes.iter().try_for_each(|name| path(name).map(drop))?;
    Ok(volumes)
}

impl Group<'_> {
    /// Those that exist, in the order of their volumes' names.
    pub(super) async fn members(&self) -> Result<Vec<Disk>> {
        let prefix = self.controller.prefix.of_members(self.id);
        self.controller.volumes.list(&prefix).await
    }

    /// Returns the members. Leaves nothing behind if a retry cannot help.
    pub(super) async fn take(&self, name: &str, volumes: Vec<String>) -> Result<Vec<Disk>> {
        let volumes = checked(volumes)?;
        let (request, members) = (names::hash(&volumes.join(",")), self.members().await?);
        if (members.iter()).any(|disk| disk.label().is_none_or(|it| it.request != request)) {
            return Err(Kind::Exists.because(format!("{} exists, with other volumes", self.id)));
        }
        if is_remainder(&members) {
            let message = format!("{} exists, without the members that were deleted", self.id);
            return Err(Kind::Exists.because(message));
        }
        let label = Label {
            volume: name.to_owned(),
            request,
            ..Label::default()
        };
        let taken = match is_complete(&members) {
            true => Ok(members),
            false => self.complete(&volumes, label).await,
        };
        match &taken {
            Err(error) if matches!(error.kind, Kind::Unavailable | Kind::Busy) => return taken,
            Err(_) => self.discard_if_incomplete().await?,
            Ok(_) => {}
        }
        self.delete_temporary(&volumes).await?;
        taken
    }

    async fn complete(&self, volumes: &[String], mut label: Label) -> Result<Vec<Disk>> {
        let (disks, taken) = (&self.controller.volumes, self.temporary(volumes).await?);
        // Another controller may have finished the group, from snapshots that it has since deleted.
        let earlier = self.members().await?;
        if is_complete(&earlier) {
            return Ok(earlier);
        }
        if is_remainder(&earlier) {
            return Err(self.changed());
        }
        label.group = Some(Membership {
            id: self.id.to_owned(),
            members: volumes.len(),
            instant: taken[0].group.clone(),
        });
        for stale in (earlier.iter()).filter(|disk| membership(disk) != label.group) {
            disks.delete(&stale.name).await?;
        }
        let mut options = Options::default();
        options.0.insert("read_only".into(), json!(true));
        (options.0).insert("snapshot".into(), json!(self.temporary_name()));
        let (prefix, mut members) = (self.controller.prefix.of_members(self.id), Vec::new());
        for (number, (volume, taken)) in volumes.iter().zip(taken).enumerate() {
            label.snapshot_id = Some(taken.id);
            let new = NewDisk {
                // With the instant, so that deleting a stale member cannot hit its successor.
                name: &format!("{prefix}{}.{number:02}", taken.group),
                size_bytes: taken.size_bytes,
                options: options.clone(),
                label: label.clone(),
                source: Some(&disks.get(volume).await?),
            };
            members.push(match disks.create(new).await {
                // The temporary snapshot has expired, or another controller is done with it.
                Err(error) if error.kind == Kind::NotFound => return Err(self.changed()),
                created => created?,
            });
        }
        (is_complete(&members).then_some(members)).ok_or_else(|| self.changed())
    }

    fn changed(&self) -> crate::error::Error {
        Kind::Busy.because(format!("{} has changed while it was being taken", self.id))
    }

    fn temporary_name(&self) -> String {
        format!("csi-group-{}", names::hash(self.id))
    }

    fn temporary_path(&self, volume: &str) -> Result<String> {
        let (disk, name) = (path(volume)?, self.temporary_name());
        Ok(format!("{disk}/snapshots/{name}"))
    }

    /// Takes the temporary snapshots, unless an earlier attempt has.
    async fn temporary(&self, volumes: &[String]) -> Result<Vec<Taken>> {
        let api = &self.controller.volumes.0;
        let body = json!({
            "disks": volumes, "name": self.temporary_name(), "keep_seconds": KEEP_SECONDS,
            "description": format!("temporary, for {}", self.id),
        });
        match api.call::<Value>(Method::POST, "/snapshots", &body).await {
            // That is also the API's answer if a disk is missing.
            Err(error) if error.kind == Kind::Invalid => {
                for volume in volumes {
                    self.controller.volumes.get(volume).await?;
                }
                return Err(Kind::Refused.because(error.message));
            }
            Err(error) if error.kind != Kind::Exists => return Err(error),
            _ => {}
        }
        let mut all: Vec<Taken> = Vec::new();
        for volume in volumes {
            all.extend(found(api.get(&self.temporary_path(volume)?).await)?);
        }
        if all.len() < volumes.len() || all.iter().any(|one| one.group != all[0].group) {
            self.delete_temporary(volumes).await?;
            return Err(self.changed());
        }
        Ok(all)
    }

    async fn delete_temporary(&self, volumes: &[String]) -> Result<()> {
        let api = &self.controller.volumes.0;
        for volume in volumes {
            let path = self.temporary_path(volume)?;
            found(api.call::<Value>(Method::DELETE, &path, &Value::Null).await)?;
        }
        Ok(())
    }

    async fn discard_if_incomplete(&self) -> Result<()> {
        let members = self.members().await?;
        match is_complete(&members) || is_remainder(&members) {
            true => Ok(()),
            false => self.delete(&members).await,
        }
    }

    /// Prepares the deletion of the member `name` by itself.
    pub(super) async fn keep_others(&self, name: &str) -> Result<()> {
        let kept = |disk: &Disk| {
            let mut label = disk.label().filter(|label| !label.is_kept)?;
            label.is_kept = true;
            Some(label)
        };
        let members = self.members().await?;
        for other in members.iter().filter(|disk| disk.name != name) {
            found(self.controller.volumes.relabel(other, kept).await)?;
        }
        Ok(())
    }

    /// Deletes the temporary snapshots first, so that a new group of this name cannot find them.
    pub(super) async fn delete(&self, members: &[Disk]) -> Result<()> {
        let volumes = members.iter().filter_map(|disk| disk.label()?.source);
        self.delete_temporary(&Vec::from_iter(volumes)).await?;
        for member in members {
            self.controller.volumes.delete(&member.name).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(instant: &str) -> Disk {
        let label = Label {
            group: Some(Membership {
                id: "csi.group-a".into(),
                members: 2,
                instant: instant.into(),
            }),
            ..Label::default()
        };
        Disk {
            description: json!(label).to_string(),
            ..Disk::default()
        }
    }

    #[test]
    fn a_group_needs_all_its_members_from_one_instant() {
        assert!(is_complete(&[member("1"), member("1")]));
        assert!(!is_complete(&[member("1"), member("2")]));
        assert!(!is_complete(&[member("1"), Disk::default()]));
        let mut retaken = member("1");
        retaken.parent = Some(json!({ "snapshot_id": 7 }));
        assert!(!is_complete(&[member("1"), retaken]));
        assert!(!is_complete(&[member("1")]) && !is_complete(&[]));
    }

    #[test]
    fn a_group_that_lost_a_member_is_told_from_an_interrupted_one() {
        let kept = || {
            let mut disk = member("1");
            let mut label = disk.label().unwrap();
            label.is_kept = true;
            disk.description = json!(label).to_string();
            disk
        };
        assert!(is_remainder(&[kept()]));
        assert!(!is_remainder(&[member("1")]) && !is_remainder(&[]));
        // The cluster has refused to delete the first.
        assert!(!is_remainder(&[member("1"), kept()]));
    }
}
