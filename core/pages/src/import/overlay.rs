//! [`Overlay`]: redb's storage over a verified file, with everything that redb writes kept in memory.
//!
//! redb writes when it opens, repairs and closes a database: its header, and which pages are free. That is a few
//! bits for each page. The length of a database is always a multiple of a page.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use hedgerow_disk::PAGE_BYTES;
use hedgerow_disk::verified::VerifiedFile;
use redb::{BackendError, StorageBackend};

const PAGE: u64 = PAGE_BYTES as u64;

#[derive(Debug)]
pub(super) struct Overlay(Mutex<Pages>);

#[derive(Debug)]
struct Pages {
    file: VerifiedFile,
    length: u64,
    /// The file's pages from this one on were cut off.
    file_pages: u64,
    written: BTreeMap<u64, Vec<u8>>,
}

impl Overlay {
    pub(super) fn new(file: VerifiedFile) -> Self {
        Self(Mutex::new(Pages {
            length: file.length(),
            file_pages: file.length().div_ceil(PAGE),
            file,
            written: BTreeMap::new(),
        }))
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Pages {
    fn get(&self, page: u64) -> io::Result<Vec<u8>> {
        match self.written.get(&page) {
            Some(bytes) => Ok(bytes.clone()),
            None if page < self.file_pages => self.file.read_page(page).map_err(io::Error::other),
            None => Ok(vec![0; PAGE_BYTES]),
        }
    }

    /// The pages that `length` bytes at `offset` touch, each with the range in it.
    fn touched(&self, offset: u64, length: usize) -> io::Result<Vec<(u64, Range<usize>)>> {
        let end = offset.saturating_add(length as u64);
        if end > self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let part = |page: u64| {
            let within = |at: u64| usize::try_from(at.saturating_sub(page * PAGE).min(PAGE));
            let [from, to] = [offset, end].map(|at| within(at).expect("a page is short"));
            (page, from..to)
        };
        Ok((offset / PAGE..end.div_ceil(PAGE)).map(part).collect())
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.pages().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let (pages, mut done) = (self.pages(), 0);
        for (page, range) in pages.touched(offset, out.len())? {
            let length = range.len();
            out[done..done + length].copy_from_slice(&pages.get(page)?[range]);
            done += length;
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let (mut pages, first_gone) = (self.pages(), length.div_ceil(PAGE));
        pages.written.split_off(&first_gone);
        pages.file_pages = pages.file_pages.min(first_gone);
        pages.length = length;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let (mut pages, mut done) = (self.pages(), 0);
        for (page, range) in pages.touched(offset, data.len())? {
            let length = range.len();
            // A free page may be damaged without harm.
            let mut bytes = match length {
                PAGE_BYTES => vec![0; PAGE_BYTES],
                _ => pages.get(page)?,
            };
            bytes[range].copy_from_slice(&data[done..done + length]);
            pages.written.insert(page, bytes);
            done += length;
        }
        Ok(())
    }
}
