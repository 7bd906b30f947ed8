//! The page cache of the test disk: every page is cached, and the drive beneath it can differ.
//!
//! Invariant: a write to a page, its eviction or a restart makes cache and drive agree again.
//! Does not: evict a page by itself.

use std::ops::Range;

use super::{Change, FaultDisk, Node, PAGE_BYTES};
use crate::codec::narrow;

impl FaultDisk {
    /// Flips every bit of `length` synced bytes on the drive. Cached reads still return the old
    /// bytes; uncached reads, and all reads after an eviction or a restart, return the new ones.
    pub fn rot_beneath_cache(&self, path: &str, offset: u64, length: usize) {
        self.flip(path, offset, length, |node| &mut node.durable);
    }

    /// Flips every bit of `length` bytes in the page cache. The drive is as it was.
    pub fn rot_in_cache(&self, path: &str, offset: u64, length: usize) {
        self.flip(path, offset, length, |node| &mut node.current);
    }

    /// Empties the page cache, so that every read returns what the drive has.
    pub fn drop_cache(&self) {
        for node in self.state().nodes.values_mut() {
            node.evict(0, node.current.len());
        }
    }

    /// How often [`hedgerow_env::File::evict`] was called.
    #[must_use]
    pub fn evictions(&self) -> u64 {
        self.state().evictions
    }

    fn flip(&self, path: &str, offset: u64, length: usize, side: fn(&mut Node) -> &mut Vec<u8>) {
        let mut state = self.state();
        let node = state.names[path];
        let node = state.nodes.get_mut(&node).expect("names name nodes");
        for at in narrow(offset)..node.current.len().min(narrow(offset) + length) {
            if let Some(byte) = side(node).get_mut(at) {
                *byte = !*byte;
            }
            if !node.differing.insert(at) {
                node.differing.remove(&at);
            }
        }
    }

    /// Turns `bytes`, which were read from the cache at `offset`, into what the drive has.
    pub(super) fn show_drive(&self, node: u64, offset: u64, bytes: &mut [u8]) {
        let (state, offset) = (self.state(), narrow(offset));
        let Some(node) = state.nodes.get(&node) else {
            return;
        };
        for at in node.differing.range(offset..offset + bytes.len()) {
            bytes[at - offset] ^= u8::MAX;
        }
    }

    pub(super) fn evict(&self, node: u64, offset: u64, length: usize) {
        let mut state = self.state();
        state.evictions += 1;
        if let Some(node) = state.nodes.get_mut(&node) {
            node.evict(narrow(offset), length);
        }
    }
}

impl Node {
    /// A write dirties whole pages, so their cached bytes replace those on the drive.
    pub(super) fn write_back(&mut self, offset: usize, length: usize) {
        for at in self.take_differing(pages(offset, length)) {
            let byte = self.current[at];
            self.unsynced.push(Change::Write(at, vec![byte]));
        }
    }

    fn evict(&mut self, offset: usize, length: usize) {
        for at in self.take_differing(pages(offset, length)) {
            self.current[at] ^= u8::MAX;
        }
    }

    fn take_differing(&mut self, range: Range<usize>) -> Vec<usize> {
        self.differing.extract_if(range, |_| true).collect()
    }
}

/// The bytes of the pages that overlap a range.
fn pages(offset: usize, length: usize) -> Range<usize> {
    offset - offset % PAGE_BYTES..(offset + length).next_multiple_of(PAGE_BYTES)
}
