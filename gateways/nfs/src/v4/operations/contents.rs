//! The operations on a file's attributes and bytes.

use std::sync::Arc;

use hedgerow_namespace::files::{FileError, FileKind, IO_BYTES_MAX, Stability, Statistics};

use crate::v4::attached::Attached;
use crate::v4::attributes::{Described, OF_SHARE, Settings};
use crate::v4::compound::{Compound, Place, Target};
use crate::v4::pseudo_root;
use crate::v4::request::Write;
use crate::v4::wire::{Bitmap, Outcome, SHARE_READ, SHARE_WRITE, Stateid, Status};
use crate::xdr::Encoder;

/// The bits of ACCESS.
const READ: u32 = 0x01;
const LOOKUP: u32 = 0x02;
const MODIFY: u32 = 0x04;
const EXTEND: u32 = 0x08;
const DELETE: u32 = 0x10;
const EXECUTE: u32 = 0x20;
/// Those of RFC 8276 8.5: `XAREAD` with `XALIST`, and `XAWRITE`.
const READ_XATTRS: u32 = 0x140;
const WRITE_XATTRS: u32 = 0x80;

/// In the result of READ: `eof`, the length, and the padding.
const READ_FRAME_BYTES: usize = 12;

impl Compound<'_> {
    pub(super) async fn access(&mut self, asked: u32) -> Outcome {
        const OF_DIRECTORY: u32 = READ | LOOKUP | MODIFY | EXTEND | DELETE;
        let (supported, allowed) = if self.current.place == Place::PseudoRoot {
            (OF_DIRECTORY, READ | LOOKUP)
        } else {
            let target = self.target(Status::INVAL).await?;
            let access = self
                .files(&target)
                .await?
                .access(&target.caller, target.file)
                .await?;
            let is_directory = access.attributes.kind == FileKind::Directory;
            let may_write =
                access.write && !target.is_read_only && (access.execute || !is_directory);
            let bits = |is_allowed, bits| if is_allowed { bits } else { 0 };
            let allowed = bits(access.read, READ | READ_XATTRS)
                | bits(may_write, MODIFY | EXTEND | DELETE | WRITE_XATTRS)
                | bits(access.execute, LOOKUP | EXECUTE);
            let of_xattrs = bits(self.minor_version >= 2, READ_XATTRS | WRITE_XATTRS);
            match is_directory {
                true => (OF_DIRECTORY | of_xattrs, allowed),
                false => (READ | MODIFY | EXTEND | EXECUTE | of_xattrs, allowed),
            }
        };
        self.output
            .u32(asked & supported)
            .u32(asked & supported & allowed);
        Ok(())
    }

    async fn describe(&self, mask: Bitmap) -> Outcome<Described> {
        if self.current.place == Place::PseudoRoot {
            let shares = pseudo_root::entries(&*self.server.shares, self.peer).await?;
            return Ok(pseudo_root::describe(&shares));
        }
        let target = self.target(Status::INVAL).await?;
        let files = self.files(&target).await?;
        let statistics = match mask.and(OF_SHARE).is_empty() {
            true => Statistics::default(),
            false => files.statistics().await?,
        };
        Ok(Described::new(
            files.attributes(target.file).await?,
            statistics,
        ))
    }

    pub(super) async fn get_attributes(&mut self, mask: Bitmap) -> Outcome {
        let described = self.describe(mask).await?;
        described.encode(mask, self.minor_version, self.output);
        Ok(())
    }

    pub(super) async fn verify(&self, mask: Bitmap, values: &[u8], wants_same: bool) -> Outcome {
        let mut own = Encoder::new();
        self.describe(mask)
            .await?
            .encode_values(mask, self.minor_version, &mut own);
        match (own.into_bytes() == values, wants_same) {
            (true, false) => Err(Status::SAME),
            (false, true) => Err(Status::NOT_SAME),
            _ => Ok(()),
        }
    }

    pub(super) async fn set_attributes(&mut self, id: Stateid, settings: &Settings) -> Outcome {
        let mut target = self.writable(Status::ROFS).await?;
        // Only a change of size is subject to the stateid (RFC 8881 18.30.3).
        let files = match settings.values.size {
            Some(_) => self
                .begin_io(&mut target, id, SHARE_WRITE)
                .await?
                .files
                .clone(),
            None => self.files(&target).await?,
        };
        files
            .set_attributes(&target.caller, target.file, settings.values, None)
            .await?;
        settings.mask.encode(self.output);
        Ok(())
    }

    /// Checks the stateid of a read or a write, and notes in `target` whether it needs permission.
    pub(super) async fn begin_io(
        &self,
        target: &mut Target,
        id: Stateid,
        access: u32,
    ) -> Outcome<Arc<Attached>> {
        let share = self.attached(target).await?;
        let (asking, id) = (self.asking(target.file), self.stateid(id));
        let checking = self
            .server
            .grant(&share, |state| state.check_io(asking, id, access));
        target.caller.has_opened = checking.await?;
        Ok(share)
    }

    pub(super) async fn read(&mut self, id: Stateid, offset: u64, length: usize) -> Outcome {
        let mut target = self.target(Status::ISDIR).await?;
        let share = self.begin_io(&mut target, id, SHARE_READ).await?;
        // A read is cut to what fits, but not to nothing.
        self.check_room(READ_FRAME_BYTES + length.min(1))?;
        let length = length.min(self.room() - READ_FRAME_BYTES);
        let length = u32::try_from(length).map_or(IO_BYTES_MAX, |length| length.min(IO_BYTES_MAX));
        let data = share
            .files
            .read(&target.caller, target.file, offset, length)
            .await?;
        self.output.bool(data.is_end).payload([data.bytes]);
        Ok(())
    }

    pub(super) async fn write(&mut self, request: &Write) -> Outcome {
        let mut target = self.writable(Status::ISDIR).await?;
        let share = self.begin_io(&mut target, request.id, SHARE_WRITE).await?;
        let length = request.data.len().min(IO_BYTES_MAX as usize);
        let stability = if request.is_stable {
            Stability::Stable
        } else {
            Stability::Unstable
        };
        let data = request.data.slice(..length);
        let written =
            share
                .files
                .write(&target.caller, target.file, request.offset, data, stability);
        let committed = match written.await?.stability {
            Stability::Unstable => 0,
            Stability::Stable => 2,
        };
        self.output
            .count(length)
            .u32(committed)
            .fixed(&share.files.verifier());
        Ok(())
    }

    pub(super) async fn commit(&mut self) -> Outcome {
        let target = self.target(Status::ISDIR).await?;
        let files = self.files(&target).await?;
        match files.commit(target.file).await?.kind {
            FileKind::Regular => self.output.fixed(&files.verifier()),
            kind => return Err(Status::not_regular(kind)),
        };
        Ok(())
    }

    pub(super) async fn read_link(&mut self) -> Outcome {
        let target = self.target(Status::WRONG_TYPE).await?;
        match self.files(&target).await?.read_link(target.file).await {
            Ok((path, _)) => self.output.opaque(&path),
            Err(FileError::WrongKind(_) | FileError::IsDirectory) => {
                return Err(Status::WRONG_TYPE);
            }
            Err(error) => return Err(error.into()),
        };
        Ok(())
    }
}
