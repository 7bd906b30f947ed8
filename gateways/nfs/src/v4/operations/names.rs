//! The operations that look up, make and remove names.

use hedgerow_namespace::files::{FileError, FileHandle, FileKind, FileSystem, Removal};

use crate::rpc::AUTH_SYS;
use crate::v4::compound::{Compound, Place};
use crate::v4::pseudo_root;
use crate::v4::request::Create;
use crate::v4::wire::{Outcome, Status};
use crate::wait::Wait;

/// The status for an `error` of a look-up in `directory`. A symbolic link has one of its own, which
/// tells the client to follow it.
pub(super) async fn lookup_status(
    files: &FileSystem,
    directory: FileHandle,
    error: FileError,
) -> Status {
    if !matches!(error, FileError::NotDirectory | FileError::WrongKind(_)) {
        return error.into();
    }
    match files.attributes(directory).await {
        Ok(found) if found.kind == FileKind::Symlink => Status::SYMLINK,
        Ok(_) => Status::NOTDIR,
        Err(error) => error.into(),
    }
}

impl Compound<'_> {
    pub(super) async fn lookup(&mut self, name: &[u8]) -> Outcome {
        let found = match self.current.place {
            Place::PseudoRoot => self.find_share(name).await?,
            _ => self.find_file(name).await?,
        };
        self.current = Place::File(found).into();
        Ok(())
    }

    pub(super) async fn find_share(&self, name: &[u8]) -> Outcome<FileHandle> {
        let name = str::from_utf8(name).map_err(|_| Status::NOENT)?;
        let shares = &self.server.shares;
        let find_root = || async move { shares.root(shares.find(name).await?.id).await };
        let root = Wait::new(&self.server.env, self.peer)
            .retry(find_root)
            .await?;
        Ok(self.admit(root).await?.file)
    }

    async fn find_file(&self, name: &[u8]) -> Outcome<FileHandle> {
        let target = self.target(Status::NOENT).await?;
        let files = self.files(&target).await?;
        match files.lookup(&target.caller, target.file, name).await {
            Ok(found) => Ok(found.file.handle),
            Err(error) => Err(lookup_status(&files, target.file, error).await),
        }
    }

    pub(super) async fn lookup_parent(&mut self) -> Outcome {
        let parent = match self.current.place {
            Place::File(file) if pseudo_root::is_child(file) => Place::PseudoRoot,
            _ => Place::File(self.find_file(b"..").await?),
        };
        self.current = parent.into();
        Ok(())
    }

    pub(super) async fn security(&mut self, name: &[u8]) -> Outcome {
        self.lookup(name).await?;
        self.security_no_name(false).await
    }

    /// Like SECINFO, it consumes the current file handle (RFC 8881 2.6.3.1.1.8).
    pub(super) async fn security_no_name(&mut self, is_parent: bool) -> Outcome {
        if is_parent {
            self.lookup_parent().await?;
        }
        if self.current.place == Place::Nowhere {
            return Err(Status::NOFILEHANDLE);
        }
        self.current = Place::Nowhere.into();
        self.output.count(1).u32(AUTH_SYS);
        Ok(())
    }

    pub(super) async fn create(&mut self, request: &Create) -> Outcome {
        let target = self.writable(Status::ROFS).await?;
        let (new, values) = (request.new.clone(), request.settings.values);
        let files = self.files(&target).await?;
        let created = files
            .create(&target.caller, target.file, &request.name, new, values)
            .await?;
        self.change_info(
            created.directory.before.change,
            created.directory.after.change,
        );
        request.settings.mask.encode(self.output);
        self.current = Place::File(created.file.handle).into();
        Ok(())
    }

    /// The saved file, which has to be in the share of the current one, whose exports were checked.
    fn source(&self, target: FileHandle) -> Outcome<FileHandle> {
        match self.saved.place {
            Place::Nowhere => Err(Status::NOFILEHANDLE),
            Place::File(file) if file.share == target.share => Ok(file),
            _ => Err(Status::XDEV),
        }
    }

    pub(super) async fn link(&mut self, name: &[u8]) -> Outcome {
        let target = self.writable(Status::ROFS).await?;
        let (source, files) = (self.source(target.file)?, self.files(&target).await?);
        let linked = files
            .link(&target.caller, source, target.file, name)
            .await?;
        self.change_info(
            linked.directory.before.change,
            linked.directory.after.change,
        );
        Ok(())
    }

    pub(super) async fn remove(&mut self, name: &[u8]) -> Outcome {
        let target = self.writable(Status::ROFS).await?;
        let files = self.files(&target).await?;
        let directory = files
            .remove(&target.caller, target.file, name, Removal::Any)
            .await?;
        self.change_info(directory.before.change, directory.after.change);
        Ok(())
    }

    pub(super) async fn rename(&mut self, from: &[u8], to: &[u8]) -> Outcome {
        let target = self.writable(Status::ROFS).await?;
        let (source, files) = (self.source(target.file)?, self.files(&target).await?);
        let renamed = files
            .rename(&target.caller, (source, from), (target.file, to))
            .await?;
        self.change_info(renamed.from.before.change, renamed.from.after.change);
        self.change_info(renamed.to.before.change, renamed.to.after.change);
        Ok(())
    }
}
