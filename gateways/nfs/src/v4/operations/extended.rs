//! The operations of minor version 2: space and holes (RFC 7862), and extended attributes (RFC 8276).

use std::ops::Range;

use bytes::Bytes;
use hedgerow_namespace::files::{FileError, Seek, XATTRS_BYTES_MAX, XattrChange};

use crate::rpc::RECORD_BYTES_MAX;
use crate::v4::compound::Compound;
use crate::v4::wire::{Opcode, Outcome, SHARE_READ, SHARE_WRITE, Stateid, Status};
use crate::xdr::{Decoder, opaque_bytes};

/// In the result of LISTXATTRS: the cookie, the number of names, and `eof`.
const LIST_FRAME_BYTES: usize = 16;

/// An operation with its arguments.
#[derive(Debug)]
pub(in crate::v4) enum Extended {
    Allocate(Stateid, Range<u64>),
    Deallocate(Stateid, Range<u64>),
    Seek(Stateid, u64, Seek),
    GetXattr(Bytes),
    ChangeXattr(Bytes, XattrChange),
    ListXattrs { cookie: u64, reply_bytes: usize },
}

fn range(input: &mut Decoder) -> Outcome<Range<u64>> {
    let (offset, length) = (input.u64()?, input.u64()?);
    let end = offset.checked_add(length).filter(|_| length > 0);
    Ok(offset..end.ok_or(Status::INVAL)?)
}

impl Extended {
    pub(in crate::v4) fn decode(opcode: Opcode, input: &mut Decoder) -> Outcome<Self> {
        Ok(match opcode {
            Opcode::ALLOCATE => Self::Allocate(Stateid::decode(input)?, range(input)?),
            Opcode::DEALLOCATE => Self::Deallocate(Stateid::decode(input)?, range(input)?),
            Opcode::SEEK => match (Stateid::decode(input)?, input.u64()?, input.u32()?) {
                (id, offset, 0) => Self::Seek(id, offset, Seek::Data),
                (id, offset, 1) => Self::Seek(id, offset, Seek::Hole),
                _ => return Err(Status::UNION_NOTSUPP),
            },
            Opcode::GETXATTR => Self::GetXattr(input.opaque(RECORD_BYTES_MAX)?),
            Opcode::SETXATTR => {
                let change = match input.u32()? {
                    0 => XattrChange::Set,
                    1 => XattrChange::Create,
                    2 => XattrChange::Replace,
                    _ => return Err(Status::INVAL),
                };
                let name = input.opaque(RECORD_BYTES_MAX)?;
                Self::ChangeXattr(name, change(input.opaque(RECORD_BYTES_MAX)?))
            }
            Opcode::REMOVEXATTR => {
                Self::ChangeXattr(input.opaque(RECORD_BYTES_MAX)?, XattrChange::Remove)
            }
            Opcode::LISTXATTRS => Self::ListXattrs {
                cookie: input.u64()?,
                reply_bytes: input.u32()? as usize,
            },
            _ => return Err(Status::NOTSUPP),
        })
    }

    pub(in crate::v4) fn has_effect(&self) -> bool {
        matches!(
            self,
            Self::Allocate(..) | Self::Deallocate(..) | Self::ChangeXattr(..)
        )
    }

    /// An upper bound of its result, if that can be large.
    pub(in crate::v4) fn result_bytes(&self) -> usize {
        match self {
            Self::GetXattr(_) | Self::ListXattrs { .. } => XATTRS_BYTES_MAX,
            _ => 0,
        }
    }
}

impl Compound<'_> {
    pub(super) async fn extended(&mut self, operation: &Extended) -> Outcome {
        match operation {
            Extended::Allocate(id, range) | Extended::Deallocate(id, range) => {
                let mut target = self.writable(Status::ISDIR).await?;
                let share = self.begin_io(&mut target, *id, SHARE_WRITE).await?;
                let (files, caller, range) = (&share.files, &target.caller, range.clone());
                Ok(match operation {
                    Extended::Allocate(..) => files.allocate(caller, target.file, range).await,
                    _ => files.deallocate(caller, target.file, range).await,
                }?)
            }
            Extended::Seek(id, offset, wanted) => self.seek(*id, *offset, *wanted).await,
            Extended::GetXattr(name) => {
                let xattrs = self.xattrs().await?;
                let found = xattrs.into_iter().find(|(other, _)| other == name);
                self.output.payload([found.ok_or(Status::NOXATTR)?.1]);
                Ok(())
            }
            Extended::ChangeXattr(name, change) => self.change_xattr(name, change).await,
            Extended::ListXattrs {
                cookie,
                reply_bytes,
            } => self.list_xattrs(*cookie, *reply_bytes).await,
        }
    }

    async fn seek(&mut self, id: Stateid, offset: u64, wanted: Seek) -> Outcome {
        let mut target = self.target(Status::ISDIR).await?;
        let share = self.begin_io(&mut target, id, SHARE_READ).await?;
        let found = share
            .files
            .seek(&target.caller, target.file, offset, wanted);
        let found = found.await?.ok_or(Status::NXIO)?;
        let is_end =
            wanted == Seek::Hole && found >= share.files.attributes(target.file).await?.size;
        self.output.bool(is_end).u64(found);
        Ok(())
    }

    async fn xattrs(&self) -> Outcome<Vec<(Bytes, Bytes)>> {
        let target = self.target(Status::NOTSUPP).await?;
        let files = self.files(&target).await?;
        Ok(files.xattrs(&target.caller, target.file).await?)
    }

    async fn change_xattr(&mut self, name: &[u8], change: &XattrChange) -> Outcome {
        let target = self.writable(Status::NOTSUPP).await?;
        let files = self.files(&target).await?;
        let changing = files.change_xattr(&target.caller, target.file, name, change);
        let changed = changing.await.map_err(|error| match error {
            FileError::NotFound => Status::NOXATTR,
            FileError::TooLarge => Status::XATTR2BIG,
            FileError::BadName => Status::INVAL,
            other => other.into(),
        })?;
        self.change_info(changed.before.change, changed.after.change);
        Ok(())
    }

    /// A cookie is the number of names that were listed.
    async fn list_xattrs(&mut self, cookie: u64, reply_bytes: usize) -> Outcome {
        let xattrs = self.xattrs().await?;
        let skipped = usize::try_from(cookie).map_or(xattrs.len(), |it| it.min(xattrs.len()));
        let (mut bytes, room) = (LIST_FRAME_BYTES, reply_bytes.min(self.room()));
        let fitting = xattrs[skipped..].iter().take_while(|(name, _)| {
            bytes += opaque_bytes(name.len());
            bytes <= room
        });
        let names: Vec<_> = fitting.map(|(name, _)| name).collect();
        let end = skipped + names.len();
        if names.is_empty() && end < xattrs.len() {
            return Err(Status::TOOSMALL);
        }
        self.output.u64(end as u64).count(names.len());
        for name in names {
            self.output.opaque(name);
        }
        self.output.bool(end == xattrs.len());
        Ok(())
    }
}
