//! The requests on the files of a [`FileSystem`].
//!
//! Invariant: every request is admitted, and checked against its view, before it reaches a
//! decision.
//! QoS limits apply to all but `attributes`, `access` and `commit`, which clients send beside
//! others.

use bytes::Bytes;
use hedgerow_env::BoxFuture;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::IoKind;

use super::decide::attributes::{EXECUTE, READ, WRITE};
use super::decide::edit::{Decided, Edit, ensure};
use super::decide::names;
use super::format::rows::Outcome;
use super::holder::LIVE;
use super::io::Setting;
use super::{
    Access, Attributes, Caller, Changed, CreateMode, Created, Data, FILE_BYTES_MAX, FileError,
    FileHandle, FileKind, FileSystem, Found, IO_BYTES_MAX, LISTING_ENTRIES_MAX, Listing, NewFile,
    Removal, Renamed, SetAttributes, Stability, Timestamp, Written,
};

impl FileSystem {
    /// The attributes of `file`.
    pub async fn attributes(&self, file: FileHandle) -> Result<Attributes, FileError> {
        let _busy = self.0.admit().await?;
        self.0.attributes(file).await
    }

    /// What `caller` may do with `file`, by its mode.
    pub async fn access(&self, caller: &Caller, file: FileHandle) -> Result<Access, FileError> {
        let _busy = self.0.admit().await?;
        let inode = self.0.inode(file).await?;
        let to_write = if inode.is_directory() {
            WRITE | EXECUTE
        } else {
            WRITE
        };
        Ok(Access {
            read: caller.may(&inode, READ),
            write: caller.may(&inode, to_write) && self.is_writable(file),
            execute: caller.may(&inode, EXECUTE),
            attributes: inode.attributes(file, file.inode),
        })
    }

    /// The file `name` in `directory`. `.` and `..` work; the root is its own parent.
    pub async fn lookup(
        &self,
        caller: &Caller,
        directory: FileHandle,
        name: &[u8],
    ) -> Result<Found, FileError> {
        self.serve(self.0.lookup(caller, (directory, name))).await
    }

    /// Sets attributes, if the file's `ctime` is `guard` or there is no guard.
    pub async fn set_attributes(
        &self,
        caller: &Caller,
        file: FileHandle,
        set: SetAttributes,
        guard: Option<Timestamp>,
    ) -> Result<Changed, FileError> {
        self.check_writable(&[file])?;
        let setting = Setting {
            caller: caller.clone(),
            file,
            set,
            guard,
            creation: None,
        };
        let [before, after] = self.files(&self.serve(self.set(setting)).await?)?;
        Ok(Changed { before, after })
    }

    /// Creates a file of any type.
    pub async fn create(
        &self,
        caller: &Caller,
        directory: FileHandle,
        name: &[u8],
        new: NewFile,
        set: SetAttributes,
    ) -> Result<Created, FileError> {
        self.create_boxed(caller, directory, name, new, set).await
    }

    #[inline(never)]
    fn create_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        directory: FileHandle,
        name: &'a [u8],
        new: NewFile,
        set: SetAttributes,
    ) -> BoxFuture<'a, Result<Created, FileError>> {
        Box::pin(async move {
            let capacity_bytes = self.0.host.capacity_bytes();
            let create = |edit: &mut Edit| {
                names::create(
                    edit,
                    caller,
                    (directory, name),
                    (&new, &set),
                    capacity_bytes,
                )
            };
            let outcome = self.change(caller, &[directory], create).await?;
            let created = self.created(&outcome)?;
            if created.is_new
                || set.size.is_none()
                || new != NewFile::Regular(CreateMode::Unchecked)
            {
                return Ok(created);
            }
            let setting = Setting {
                caller: Caller {
                    has_opened: false,
                    ..caller.clone()
                },
                file: created.file.handle,
                set: SetAttributes {
                    size: set.size,
                    ..SetAttributes::default()
                },
                guard: None,
                creation: Some(outcome),
            };
            match self.serve(self.set(setting)).await {
                Err(FileError::Stale) => Err(FileError::Unavailable("the file was removed".into())),
                outcome => self.created(&outcome?),
            }
        })
    }

    /// Gives `file` another name.
    pub async fn link(
        &self,
        caller: &Caller,
        file: FileHandle,
        directory: FileHandle,
        name: &[u8],
    ) -> Result<Created, FileError> {
        let (path, capacity_bytes) = ((directory, name), self.0.host.capacity_bytes());
        let link = |edit: &mut Edit| names::link(edit, caller, file, path, capacity_bytes);
        self.created(&self.change(caller, &[directory, file], link).await?)
    }

    /// Removes a name. Returns the directory's attributes.
    pub async fn remove(
        &self,
        caller: &Caller,
        directory: FileHandle,
        name: &[u8],
        removal: Removal,
    ) -> Result<Changed, FileError> {
        let remove = |edit: &mut Edit| names::remove(edit, caller, (directory, name), removal);
        let [before, after] = self.files(&self.change(caller, &[directory], remove).await?)?;
        Ok(Changed { before, after })
    }

    /// Moves a name atomically, replacing what `to` names. Each is a directory and a name.
    pub async fn rename(
        &self,
        caller: &Caller,
        from: (FileHandle, &[u8]),
        to: (FileHandle, &[u8]),
    ) -> Result<Renamed, FileError> {
        let rename = |edit: &mut Edit| names::rename(edit, caller, from, to);
        let outcome = self.change(caller, &[from.0, to.0], rename).await?;
        let [first, second, third, fourth] = self.files(&outcome)?;
        let changed = |before, after| Changed { before, after };
        Ok(Renamed {
            from: changed(first, second),
            to: changed(third, fourth),
        })
    }

    /// The target of a symbolic link.
    pub async fn read_link(&self, file: FileHandle) -> Result<(Bytes, Attributes), FileError> {
        let read = |edit: &mut Edit| -> Decided<_> {
            ensure(
                !file.is_snapshots(),
                FileError::WrongKind(FileKind::Directory),
            )?;
            let inode = edit.file(file)?;
            ensure(
                inode.kind == FileKind::Symlink,
                FileError::WrongKind(inode.kind),
            )?;
            Ok((edit.target(file.inode)?, inode.attributes(file, file.inode)))
        };
        (self.serve(async { self.0.decide(&self.0.view(file).await?, read).await })).await
    }

    /// Up to `limit` entries after the cookie `after`; any value below 16 starts the listing.
    pub async fn list(
        &self,
        caller: &Caller,
        directory: FileHandle,
        after: u64,
        limit: usize,
        with_attributes: bool,
    ) -> Result<Listing, FileError> {
        self.list_boxed(caller, directory, after, limit, with_attributes)
            .await
    }

    #[inline(never)]
    fn list_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        directory: FileHandle,
        after: u64,
        limit: usize,
        with_attributes: bool,
    ) -> BoxFuture<'a, Result<Listing, FileError>> {
        Box::pin(async move {
            let page = (after, limit.clamp(1, LISTING_ENTRIES_MAX));
            (self.serve(self.0.list(caller, directory, page, with_attributes))).await
        })
    }

    /// Reads. The owner always may, and so may who may execute the file.
    pub async fn read(
        &self,
        caller: &Caller,
        file: FileHandle,
        offset: u64,
        length: u32,
    ) -> Result<Data, FileError> {
        self.read_boxed(caller, file, offset, length).await
    }

    #[inline(never)]
    fn read_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        file: FileHandle,
        offset: u64,
        length: u32,
    ) -> BoxFuture<'a, Result<Data, FileError>> {
        Box::pin(async move {
            if file.is_snapshots() {
                return Err(FileError::IsDirectory);
            }
            let length = length.min(IO_BYTES_MAX).into();
            let range = offset..offset.saturating_add(length);
            let reading = async {
                self.0
                    .read(&self.0.view(file).await?, caller, file, range)
                    .await
            };
            let moved = |data: &Data| data.bytes.len() as u64;
            self.transfer((IoKind::Read, length), reading, moved).await
        })
    }

    /// Writes up to [`IO_BYTES_MAX`] bytes. The owner always may.
    pub async fn write(
        &self,
        caller: &Caller,
        file: FileHandle,
        offset: u64,
        data: Bytes,
        stability: Stability,
    ) -> Result<Written, FileError> {
        self.write_boxed(caller, file, offset, data, stability)
            .await
    }

    #[inline(never)]
    fn write_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        file: FileHandle,
        offset: u64,
        data: Bytes,
        stability: Stability,
    ) -> BoxFuture<'a, Result<Written, FileError>> {
        Box::pin(async move {
            self.check_writable(&[file])?;
            let length = data.len() as u64;
            if length > IO_BYTES_MAX.into() {
                return Err(FileError::Invalid("a write has at most 1 MiB"));
            }
            if offset > FILE_BYTES_MAX - length {
                return Err(FileError::TooLarge);
            }
            let writing = async {
                let (busy, caller) = (self.0.busy(), caller.clone());
                let task = Box::pin(async move {
                    let holder = &busy.0;
                    (holder.patiently(|| holder.write(&caller, file, (offset, &data), stability)))
                        .await
                });
                self.0.env.to_the_end("share-write", task).await
            };
            (self.transfer((IoKind::Write, length), writing, |_| length)).await
        })
    }

    /// Makes the writes to `file` stable that have returned under this [`FileSystem::verifier`].
    pub async fn commit(&self, file: FileHandle) -> Result<Attributes, FileError> {
        self.commit_boxed(file).await
    }

    #[inline(never)]
    fn commit_boxed(&self, file: FileHandle) -> BoxFuture<'_, Result<Attributes, FileError>> {
        Box::pin(async move {
            let _busy = self.0.admit().await?;
            if active(Mutant::FileSizeNotCommitted) && self.is_writable(file) {
                let lazily = |edit: &mut Edit| {
                    edit.changes.is_lazy = true;
                    edit.file(file).map(|it| it.attributes(file, file.inode))
                };
                return self.0.decide(LIVE, lazily).await;
            }
            // Their bytes are durable, and a look at the inode waits for the rows that name them.
            self.0.attributes(file).await
        })
    }

    /// Runs a request that moves no data.
    pub(super) fn serve<T>(
        &self,
        work: impl Future<Output = Result<T, FileError>>,
    ) -> impl Future<Output = Result<T, FileError>> {
        self.transfer((IoKind::Other, 0), work, |_| 0)
    }

    /// Runs a request within the share's QoS limits, and has it counted.
    fn transfer<T>(
        &self,
        (kind, bytes): (IoKind, u64),
        work: impl Future<Output = Result<T, FileError>>,
        moved: impl FnOnce(&T) -> u64,
    ) -> impl Future<Output = Result<T, FileError>> {
        // A gateway's future has room for its largest request.
        let work = Box::pin(work);
        async move {
            let _busy = self.0.admit().await?;
            let admitted = self.0.host.admit(kind, bytes).await?;
            let result = work.await;
            match &result {
                Ok(value) => admitted.succeed(moved(value)),
                Err(FileError::Damaged(_)) => admitted.blame_corruption(),
                Err(FileError::Unavailable(_) | FileError::Unknown) => {}
                Err(_) => admitted.succeed(0),
            }
            result
        }
    }

    pub(super) fn check_writable(&self, files: &[FileHandle]) -> Result<(), FileError> {
        let place = |file: &FileHandle| (file.share, file.view);
        if files.iter().any(|file| place(file) != place(&files[0])) {
            return Err(FileError::CrossDevice);
        }
        // Before a stored reply is looked for: the revert may have undone what it tells of.
        (files.iter()).try_for_each(|file| self.0.check_current(*file))?;
        let is_writable = files.iter().all(|file| self.is_writable(*file));
        is_writable.then_some(()).ok_or(FileError::ReadOnly)
    }

    /// Changes the names in some of `files`, at most once for the caller's request.
    pub(super) async fn change(
        &self,
        caller: &Caller,
        files: &[FileHandle],
        change: impl Fn(&mut Edit) -> Decided<Outcome>,
    ) -> Result<Outcome, FileError> {
        self.check_writable(files)?;
        let once = |edit: &mut Edit| edit.once(caller.request, &change);
        self.serve(self.0.decide(LIVE, once)).await
    }

    #[inline(never)]
    fn set(&self, setting: Setting) -> BoxFuture<'_, Result<Outcome, FileError>> {
        Box::pin(async move {
            let busy = self.0.busy();
            let task = Box::pin(async move {
                let holder = &busy.0;
                holder.patiently(|| holder.set_attributes(&setting)).await
            });
            self.0.env.to_the_end("share-set", task).await
        })
    }

    /// The attributes of an outcome's files.
    pub(super) fn files<const N: usize>(
        &self,
        outcome: &Outcome,
    ) -> Result<[Attributes; N], FileError> {
        let files = outcome.files.iter();
        let files: Vec<_> =
            (files.map(|(number, it)| it.attributes(self.root(), *number))).collect();
        let error = FileError::Invalid("another kind of request has had this id");
        files.try_into().map_err(|_| error)
    }

    fn created(&self, outcome: &Outcome) -> Result<Created, FileError> {
        let [before, after, file] = self.files(outcome)?;
        Ok(Created {
            file,
            directory: Changed { before, after },
            is_new: outcome.is_new,
        })
    }
}
