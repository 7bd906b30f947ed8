//! Standby copies go to the trash, and are undeleted under other names.
//!
//! Oracle `mirror-trash`: a deleted copy can be undeleted, unless an audited early purge has taken it
//! after a cluster's drives were filled. The callers judge its contents.

use hedgerow_admin::{DeleteOptions, ErrorCode};
use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{MirrorRecord, TrashFilter};

use super::model::Image;
use super::{SIDES, Sites, UNDELETED_COPY, text};
use crate::cluster::deletions::{
    EARLY_PURGE, actions_on, audit_of, audit_page, trash_entries, trash_listing, undelete_of,
};
use crate::failure::Failure;
use crate::plan::mirror::{Episode, Member};

impl Sites {
    /// Deletes the released copy `disk` of a member. It is purged unless the plan undeletes.
    pub(super) async fn delete_copy(
        &self,
        side: usize,
        member: Member,
        disk: VirtualDiskId,
    ) -> Result<(), Failure> {
        let (client, name) = (&self.client(side), &member.name());
        let options = DeleteOptions {
            force: true,
            purge: !self.plan.undeletes,
            ..DeleteOptions::default()
        };
        let delete = || async move {
            match client.find_disk(name).await {
                Ok(seen) if seen.id == disk.0 => {
                    let deleted = client.delete_disk_with(&seen, options).await;
                    deleted.map(drop).map_err(text)
                }
                Err(error) if error.code != ErrorCode::NotFound => Err(text(error)),
                _ => Ok(()),
            }
        };
        self.until("deleting the released copy", delete).await
    }

    /// Undeletes the copy `disk` with `suffix` after its name. False if it was purged early.
    pub(super) async fn undelete_copy(
        &self,
        side: usize,
        (member, disk): (Member, VirtualDiskId),
        suffix: &str,
    ) -> Result<bool, Failure> {
        let (client, name) = (&self.client(side), &format!("{}{suffix}", member.name()));
        let undelete = || async move {
            let listed = self.ask(side, trash_listing(TrashFilter::Disk(disk))).await;
            if let Some(entry) = trash_entries(listed?).first() {
                self.ask(side, undelete_of(entry, name.clone())).await?;
            }
            match client.find_disk(name).await {
                Err(error) if error.code != ErrorCode::NotFound => Err(text(error)),
                found => Ok(found.is_ok()),
            }
        };
        if self.until("undeleting a copy", undelete).await? {
            self.mark(UNDELETED_COPY);
            return Ok(true);
        }
        let audited = self.insist(side, audit_of(&member.name())).await?;
        let audited = actions_on(&member.name(), audit_page(audited));
        if self.plan.episodes.contains(&Episode::FullSecondary) && audited.contains(EARLY_PURGE) {
            return Ok(false);
        }
        let (name, cluster) = (member.name(), SIDES[side]);
        let text = format!("the deleted copy of {name} is not in the trash of {cluster}");
        Err(Failure::correctness("mirror-trash", text))
    }

    /// Undeletes and reads the standby copies that were deleted with the mirror of `record`.
    pub(super) async fn read_trashed(
        &self,
        side: usize,
        record: &MirrorRecord,
    ) -> Result<Image, Failure> {
        let (suffix, mut members) = (format!("-undeleted{}", self.number()), Vec::new());
        for member in self.plan.members() {
            let standby = record.members.iter().find(|it| it.name == member.name());
            let disk = standby.expect("the secondary has caught up").disk;
            if self.undelete_copy(side, (member, disk), &suffix).await? {
                members.push(member);
            }
        }
        self.read_members(side, members, &suffix).await
    }
}
