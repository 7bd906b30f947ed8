//! [`Content`]: the bytes of a disk in memory, in pages that exist once they are written.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::AllocationExtent;

/// Granularity of allocation in bytes.
const PAGE_BYTES: usize = 64 << 10;

/// A sparse array of bytes.
#[derive(Default)]
pub struct Content {
    pages: BTreeMap<u64, Box<[u8]>>,
}

impl Content {
    /// Bytes of memory that hold data.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        u64::try_from(self.pages.len() * PAGE_BYTES).expect("memory is below 2^64 bytes")
    }

    /// Calls `visit` with each page index, the range in the page and the offset in the request.
    fn each_page(first_byte: u64, length: usize, mut visit: impl FnMut(u64, usize, usize, usize)) {
        let page_bytes = u64::try_from(PAGE_BYTES).expect("a small number");
        let mut done = 0;
        while done < length {
            let position = first_byte + u64::try_from(done).expect("within memory");
            let within = usize::try_from(position % page_bytes).expect("within a page");
            let count = (PAGE_BYTES - within).min(length - done);
            visit(position / page_bytes, within, done, count);
            done += count;
        }
    }

    /// Reads any range; what was never written reads as zeros.
    #[must_use]
    pub fn read(&self, first_byte: u64, length: usize) -> Bytes {
        let mut data = vec![0; length];
        Self::each_page(first_byte, length, |page, within, done, count| {
            if let Some(bytes) = self.pages.get(&page) {
                data[done..done + count].copy_from_slice(&bytes[within..within + count]);
            }
        });
        Bytes::from(data)
    }

    /// Writes any range.
    pub fn write(&mut self, first_byte: u64, data: &[u8]) {
        Self::each_page(first_byte, data.len(), |page, within, done, count| {
            let bytes = self
                .pages
                .entry(page)
                .or_insert_with(|| vec![0; PAGE_BYTES].into_boxed_slice());
            bytes[within..within + count].copy_from_slice(&data[done..done + count]);
        });
    }

    /// The run of allocated or missing pages at `first_byte`, cut to `length`.
    pub(super) fn run(&self, first_byte: u64, length: u64) -> AllocationExtent {
        let page_bytes = u64::try_from(PAGE_BYTES).expect("a small number");
        let first = first_byte / page_bytes;
        let allocated = self.pages.contains_key(&first);
        let end = if allocated {
            (first..u64::MAX).find(|page| !self.pages.contains_key(page))
        } else {
            self.pages.range(first..).next().map(|(page, _)| *page)
        };
        let length_bytes = end.map_or(length, |end| length.min(end * page_bytes - first_byte));
        AllocationExtent {
            length_bytes,
            allocated,
        }
    }

    pub(super) fn zero(&mut self, first_byte: u64, length: u64) {
        let page_bytes = u64::try_from(PAGE_BYTES).expect("a small number");
        let end = first_byte + length;
        let pages = first_byte / page_bytes..end.div_ceil(page_bytes);
        let touched: Vec<u64> = self.pages.range(pages).map(|(page, _)| *page).collect();
        for page in touched {
            let start = page * page_bytes;
            let from = usize::try_from(first_byte.max(start) - start).expect("within a page");
            let to = usize::try_from(end.min(start + page_bytes) - start).expect("within a page");
            if from == 0 && to == PAGE_BYTES {
                self.pages.remove(&page);
            } else if let Some(bytes) = self.pages.get_mut(&page) {
                bytes[from..to].fill(0);
            }
        }
    }
}
