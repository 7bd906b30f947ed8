//! The requests of a [`FileSystem`] on extended attributes, preallocation and holes.

use std::ops::Range;

use bytes::Bytes;

use super::decide::edit::Edit;
use super::decide::xattrs;
use super::{
    ALLOCATED_BYTES_MAX, Caller, Changed, FILE_BYTES_MAX, FileError, FileHandle, FileSystem, Seek,
    XattrChange,
};

impl FileSystem {
    /// The names and values of the file's extended attributes, by ascending name.
    pub async fn xattrs(
        &self,
        caller: &Caller,
        file: FileHandle,
    ) -> Result<Vec<(Bytes, Bytes)>, FileError> {
        let reading = async {
            let view = self.0.view(file).await?;
            match file.is_snapshots() {
                true => Ok(Vec::new()),
                false => {
                    (self
                        .0
                        .decide(&view, |edit| xattrs::read(edit, caller, file)))
                    .await
                }
            }
        };
        self.serve(reading).await
    }

    /// Sets or removes an extended attribute of a regular file or a directory. A value that is too
    /// long is [`FileError::TooLarge`], and too many are [`FileError::NoSpace`].
    pub async fn change_xattr(
        &self,
        caller: &Caller,
        file: FileHandle,
        name: &[u8],
        change: &XattrChange,
    ) -> Result<Changed, FileError> {
        let capacity_bytes = self.0.host.capacity_bytes();
        let decide =
            |edit: &mut Edit| xattrs::change(edit, caller, (file, name), change, capacity_bytes);
        let [before, after] = self.files(&self.change(caller, &[file], decide).await?)?;
        Ok(Changed { before, after })
    }

    /// Counts `range` against the share's size without writing it, and grows the file to its end.
    /// After an error a part of it may be done.
    pub async fn allocate(
        &self,
        caller: &Caller,
        file: FileHandle,
        range: Range<u64>,
    ) -> Result<(), FileError> {
        self.check_writable(&[file])?;
        if range.is_empty() {
            return Err(FileError::Invalid("the range is empty"));
        }
        if range.end > FILE_BYTES_MAX || range.end - range.start > ALLOCATED_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        let allocating = async {
            let (busy, caller) = (self.0.busy(), caller.clone());
            let task = Box::pin(async move { busy.0.allocate(&caller, file, range).await });
            self.0.env.to_the_end("share-allocate", task).await
        };
        self.serve(allocating).await
    }

    /// Makes `range` read as zeros, and frees its whole blocks. The size stays. After an error a
    /// part of it may be done.
    pub async fn deallocate(
        &self,
        caller: &Caller,
        file: FileHandle,
        range: Range<u64>,
    ) -> Result<(), FileError> {
        self.check_writable(&[file])?;
        let range = range.start..range.end.min(FILE_BYTES_MAX);
        let freeing = async {
            let (busy, caller) = (self.0.busy(), caller.clone());
            let task = Box::pin(async move { busy.0.deallocate(&caller, file, range).await });
            self.0.env.to_the_end("share-deallocate", task).await
        };
        self.serve(freeing).await
    }

    /// The first offset from `offset` on at which the file has what is `wanted`. `None` at or beyond
    /// its end, and if no data follows.
    pub async fn seek(
        &self,
        caller: &Caller,
        file: FileHandle,
        offset: u64,
        wanted: Seek,
    ) -> Result<Option<u64>, FileError> {
        if file.is_snapshots() {
            return Err(FileError::IsDirectory);
        }
        let seeking = async {
            let view = self.0.view(file).await?;
            self.0.seek(&view, caller, (file, offset), wanted).await
        };
        self.serve(seeking).await
    }
}
