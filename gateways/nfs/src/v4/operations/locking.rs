//! The operations that make, change and end opens and locks.
//!
//! Invariant: an OPEN truncates nothing against a reservation that is held or may be reclaimed.

use std::sync::Arc;

use hedgerow_namespace::files::{
    Attributes, Caller, CreateMode, FileError, FileHandle, FileKind, FileSystem, NewFile,
    SetAttributes,
};

use super::names::lookup_status;
use crate::v4::attached::Attached;
use crate::v4::attributes::{SIZE, Settings};
use crate::v4::compound::{Compound, Place, Target};
use crate::v4::ranges::ByteLock;
use crate::v4::request::{Claim, Lock, Open};
use crate::v4::state::{Denied, Reservation};
use crate::v4::wire::{Bitmap, Outcome, SHARE_READ, SHARE_WRITE, Stateid, Status};

/// `OPEN4_RESULT_LOCKTYPE_POSIX`.
const POSIX_LOCKS: u32 = 4;
/// `OPEN4_SHARE_ACCESS_WANT_NO_DELEG` and `OPEN4_SHARE_ACCESS_WANT_CANCEL`.
const WANT_NONE: u32 = 0x400;
const WANT_CANCEL: u32 = 0x500;

/// The file of an OPEN.
struct Located {
    file: Attributes,
    /// The caller has made it, and so may open it whatever its mode.
    is_created: bool,
    /// The directory's change attribute before and after.
    directory: (u64, u64),
    /// The attributes that were set.
    set: Bitmap,
}

impl Located {
    fn existing(file: Attributes, directory_change: u64) -> Self {
        Self {
            file,
            is_created: false,
            directory: (directory_change, directory_change),
            set: Bitmap::default(),
        }
    }
}

async fn find(files: &FileSystem, target: &Target, name: &[u8]) -> Outcome<Located> {
    match files.lookup(&target.caller, target.file, name).await {
        Ok(found) => Ok(Located::existing(found.file, found.directory.change)),
        Err(error) => Err(lookup_status(files, target.file, error).await),
    }
}

/// Creates a regular file. With [`CreateMode::Unchecked`], the caller sets the size.
async fn create(
    files: &FileSystem,
    target: &Target,
    name: &[u8],
    mode: CreateMode,
    settings: &Settings,
) -> Outcome<Located> {
    let (mut values, is_unchecked) = (settings.values, mode == CreateMode::Unchecked);
    values.size = values.size.filter(|_| !is_unchecked);
    let created = match target.is_read_only {
        true => Err(FileError::ReadOnly),
        false => {
            files
                .create(
                    &target.caller,
                    target.file,
                    name,
                    NewFile::Regular(mode),
                    values,
                )
                .await
        }
    };
    let created = match created {
        Ok(created) => created,
        // A name that exists needs no permission to be made, and its type decides the error.
        Err(error) if is_unchecked && !crate::wait::is_transient(&error) => {
            return match find(files, target, name).await {
                Err(Status::NOENT) => Err(error.into()),
                found => found,
            };
        }
        Err(error) => return Err(lookup_status(files, target.file, error).await),
    };
    // Anybody can repeat the verifier of an exclusive creation.
    let is_foreign =
        matches!(mode, CreateMode::Exclusive(_)) && created.file.uid != target.caller.uid;
    Ok(Located {
        file: created.file,
        is_created: created.is_new && !is_foreign,
        directory: (
            created.directory.before.change,
            created.directory.after.change,
        ),
        set: if created.is_new {
            settings.mask
        } else {
            Bitmap::default()
        },
    })
}

/// Checks the type of the file, and that the caller may open it.
async fn check_open(
    files: &FileSystem,
    target: &Target,
    located: &Located,
    request: &Open,
) -> Outcome {
    let (file, access) = (located.file, request.reservation.access);
    match file.kind {
        FileKind::Regular => {}
        FileKind::Directory => return Err(Status::ISDIR),
        // Linux looks the name up after this error, and so finds a device or a pipe too.
        _ => return Err(Status::SYMLINK),
    }
    let is_read_only = target.is_read_only || files.is_read_only() || file.handle.view != 0;
    if access & SHARE_WRITE != 0 && is_read_only {
        return Err(Status::ROFS);
    }
    // The owner may have changed the mode since it opened the file.
    let is_own_reclaim = matches!(request.claim, Claim::Previous) && file.uid == target.caller.uid;
    if located.is_created || is_own_reclaim {
        return Ok(());
    }
    let may = files.access(&target.caller, file.handle).await?;
    // To execute a file, a client has to read it.
    let may_read = access & SHARE_READ == 0 || may.read || may.execute;
    (may_read && (access & SHARE_WRITE == 0 || may.write))
        .then_some(())
        .ok_or(Status::ACCESS)
}

impl Compound<'_> {
    pub(super) async fn open(&mut self, request: &Open) -> Outcome {
        if let (Place::PseudoRoot, Claim::Name(name)) = (self.current.place, &request.claim) {
            return self.find_share(name).await.and(Err(Status::ISDIR));
        }
        let in_root = if request.created_name().is_some() {
            Status::ROFS
        } else {
            Status::ISDIR
        };
        let target = self.target(in_root).await?;
        let (server, share) = (self.server, self.attached(&target).await?);
        let (files, is_reclaim) = (&share.files, matches!(request.claim, Claim::Previous));
        let lease = self.lease();
        let admitting = server.grant(&share, |state| {
            state.admit(lease, is_reclaim, None, server.env.now())?;
            match is_reclaim {
                true => Ok(()),
                false => state.check_grace(None, request.reservation.deny),
            }
        });
        admitting.await?;
        let mut located = match &request.claim {
            Claim::Name(name) => find(files, &target, name).await?,
            Claim::Create(name, mode, settings) => {
                create(files, &target, name, *mode, settings).await?
            }
            Claim::Handle | Claim::Previous => {
                Located::existing(files.attributes(target.file).await?, 0)
            }
        };
        check_open(files, &target, &located, request).await?;
        let file = located.file.handle;
        let kept = Arc::new(files.keep_open(file).await?);
        // Of a file that exists, only a size of zero is set (RFC 8881 18.16.3).
        if let Claim::Create(_, CreateMode::Unchecked, settings) = &request.claim
            && let Some(size) = settings.values.size
            && (size == 0) != located.is_created
        {
            self.resize(&share, &target, file, request.reservation, size)
                .await?;
            located.set.0 |= Bitmap::of(&[SIZE]).0;
        }
        let asking = self.asking(file);
        let opening = server.grant(&share, |state| {
            state.open(
                asking,
                &request.owner,
                request.reservation,
                is_reclaim,
                &kept,
            )
        });
        let id = opening.await?;
        self.current = Place::File(file).into();
        self.issue(id);
        self.change_info(located.directory.0, located.directory.1);
        self.output.u32(POSIX_LOCKS);
        located.set.encode(self.output);
        // `OPEN_DELEGATE_NONE`, or `OPEN_DELEGATE_NONE_EXT` with a `why_no_delegation4`.
        match request.want {
            0 => self.output.u32(0),
            WANT_NONE => self.output.u32(3).u32(0),
            WANT_CANCEL => self.output.u32(3).u32(7),
            _ => self.output.u32(3).u32(3),
        };
        Ok(())
    }

    /// Sets the size of a file that is about to be opened with `reservation`.
    async fn resize(
        &self,
        share: &Attached,
        target: &Target,
        file: FileHandle,
        reservation: Reservation,
        size: u64,
    ) -> Outcome {
        if target.is_read_only {
            return Err(Status::ROFS);
        }
        let asking = self.asking(file);
        let wanted = Reservation {
            access: reservation.access | SHARE_WRITE,
            ..reservation
        };
        let checking = self.server.grant(share, |state| {
            state.admit(asking.lease, false, None, asking.now)?;
            state.check_grace(Some(file), wanted.deny)?;
            state.check_reservation(asking, wanted, Status::SHARE_DENIED)
        });
        checking.await?;
        let caller = Caller {
            has_opened: reservation.access & SHARE_WRITE != 0,
            request: None,
            ..target.caller.clone()
        };
        let values = SetAttributes {
            size: Some(size),
            ..SetAttributes::default()
        };
        share
            .files
            .set_attributes(&caller, file, values, None)
            .await?;
        Ok(())
    }

    /// Appends `id`, which becomes the current stateid.
    fn issue(&mut self, id: Stateid) {
        self.current.stateid = id;
        id.encode(self.output);
    }

    /// The current file and its share, for an operation that needs state that exists.
    async fn with_state(&self) -> Outcome<(FileHandle, Arc<Attached>)> {
        let file = self.target(Status::BAD_STATEID).await?.file;
        Ok((
            file,
            self.server
                .find_attached(file.share)
                .ok_or(Status::BAD_STATEID)?,
        ))
    }

    pub(super) async fn downgrade(&mut self, id: Stateid, wanted: Reservation) -> Outcome {
        let (file, share) = self.with_state().await?;
        let id =
            share.change(|state| state.downgrade(self.asking(file), self.stateid(id), wanted))?;
        self.issue(id);
        Ok(())
    }

    pub(super) async fn close(&mut self, id: Stateid) -> Outcome {
        let (file, share) = self.with_state().await?;
        share.change(|state| state.close(self.asking(file), self.stateid(id)))?;
        self.issue(Stateid::INVALID);
        Ok(())
    }

    pub(super) async fn lock(&mut self, id: Stateid, request: &Lock) -> Outcome {
        let (file, share) = self.with_state().await?;
        // This confirms the holder's lease. A claim that lingers needs no record that would.
        share.files.attributes(file).await?;
        let (asking, id) = (self.asking(file), self.stateid(id));
        let locked = self
            .server
            .grant(&share, |state| state.lock(asking, request, id))
            .await?;
        let id = locked.map_err(|denied| self.deny(&denied))?;
        self.issue(id);
        Ok(())
    }

    pub(super) async fn test_lock(&mut self, range: ByteLock, owner: &[u8]) -> Outcome {
        let target = self.target(Status::ISDIR).await?;
        let share = self.attached(&target).await?;
        match share.files.attributes(target.file).await?.kind {
            FileKind::Regular => {}
            kind => return Err(Status::not_regular(kind)),
        }
        let asking = self.asking(target.file);
        let testing = self.server.grant(&share, |state| {
            state.check_lock_grace(asking.file, range)?;
            state.test_lock(asking, owner, range)
        });
        let denied = testing.await?;
        denied.map_or(Ok(()), |denied| Err(self.deny(&denied)))
    }

    /// Appends `LOCK4denied`.
    fn deny(
        &mut self,
        Denied {
            lock,
            client,
            owner,
            ..
        }: &Denied,
    ) -> Status {
        self.output
            .u64(lock.first)
            .u64(lock.length())
            .u32(1 + u32::from(lock.is_write));
        self.output.u64(client.0).opaque(owner);
        Status::DENIED
    }

    pub(super) async fn unlock(&mut self, id: Stateid, range: ByteLock) -> Outcome {
        let (file, share) = self.with_state().await?;
        let id = share.change(|state| state.unlock(self.asking(file), self.stateid(id), range))?;
        self.issue(id);
        Ok(())
    }

    /// The share that issued `id` to this client. These operations come without a file handle.
    fn issuer(&self, id: Stateid) -> Outcome<Arc<Attached>> {
        let (client, latest) = (self.lease().client, Stateid { seqid: 0, ..id });
        let knows =
            |share: &Arc<Attached>| share.change(|state| state.test(client, latest)).is_ok();
        self.server
            .all_attached()
            .into_iter()
            .find(knows)
            .ok_or(Status::BAD_STATEID)
    }

    pub(super) async fn test_stateids(&mut self, ids: &[Stateid]) -> Outcome {
        let client = self.lease().client;
        self.output.count(ids.len());
        for id in ids {
            let remote = match self.lease().bindings.issuer(*id) {
                Some(share) => self.test_at_holder(share, *id).await?,
                None => None,
            };
            let status = remote.unwrap_or_else(|| {
                let share = self.issuer(*id);
                let tested = share.and_then(|share| share.change(|state| state.test(client, *id)));
                tested.err().unwrap_or(Status::OK)
            });
            self.output.u32(status.0);
        }
        // State that was dropped during this request may still be reclaimed.
        (!self.lease().has_ended())
            .then_some(())
            .ok_or(Status::DELAY)
    }

    pub(super) fn free_stateid(&self, id: Stateid) -> Outcome {
        let (client, id) = (self.lease().client, self.stateid(id));
        self.issuer(id)?
            .change(|state| state.free(client, id, self.server.env.now()))
    }
}
