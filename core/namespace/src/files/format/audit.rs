//! [`audit`]: checks a share's rows against each other, and tells which addresses may be written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::keys::{ChunkId, Key};
use super::rows::{Chunk, Counters, Format, Inode, Name, Orphan, Row, xattr_bytes};
use crate::files::{FileHandle, FileKind, ShareUsage};

const ROOT: u64 = FileHandle::ROOT_INODE;

/// What [`audit`] finds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audit {
    /// Broken invariants: link counts, totals, unreachable files, ranges that are used twice.
    pub problems: Vec<String>,
    /// The addresses of the blocks that files have, ascending. Each must be written.
    pub named: Vec<Range<u64>>,
    /// The addresses that may be written, ascending: those that are still to be swept, and the
    /// blocks of preallocated files. A written block in neither list has leaked.
    pub garbage: Vec<Range<u64>>,
    /// Orphans and open chunks. A holder without requests or open files brings it to 0.
    pub unfinished: u64,
    /// The totals.
    pub usage: ShareUsage,
}

#[derive(Default)]
struct Tables {
    format: Format,
    counters: Counters,
    inodes: BTreeMap<u64, Inode>,
    /// With the directory and the hash.
    names: Vec<(u64, u64, Name)>,
    chunks: BTreeMap<ChunkId, Chunk>,
    targets: BTreeMap<u64, u64>,
    xattrs: BTreeMap<u64, u64>,
    open: BTreeSet<ChunkId>,
    orphans: BTreeMap<u64, Orphan>,
}

/// Checks all rows of a share's partition 0, without their seals, as of any one instant.
#[must_use]
pub fn audit(rows: &[(Bytes, Bytes)]) -> Audit {
    let (mut audit, mut tables) = (Audit::default(), Tables::default());
    for (key, value) in rows {
        match Row::read(key, value) {
            Ok((key, row)) => tables.add(key, row),
            Err(error) => audit.problems.push(error.to_string()),
        }
    }
    if rows.is_empty() {
        tables.inodes.insert(ROOT, Inode::root(0));
    }
    audit.usage = tables.counters.usage();
    audit.unfinished = (tables.open.len() + tables.orphans.len()) as u64;
    tables.check_names(&mut audit);
    tables.check_tree(&mut audit);
    tables.check_chunks(&mut audit);
    tables.check_totals(&mut audit);
    audit.garbage.sort_by_key(|range| range.start);
    audit
}

impl Audit {
    fn expect(&mut self, holds: bool, inode: u64, problem: &str) {
        if !holds {
            self.problems.push(format!("inode {inode}: {problem}"));
        }
    }
}

impl Tables {
    fn add(&mut self, key: Key, row: Row) {
        match (key, row) {
            (_, Row::Format(format)) => self.format = format,
            (_, Row::Counters(counters)) => self.counters = counters,
            (Key::Inode(number), Row::Inode(inode)) => self.inodes.extend([(number, inode)]),
            (Key::Target(number), Row::Target(to)) => {
                self.targets.insert(number, to.len() as u64);
            }
            (Key::Xattrs(number), Row::Xattrs(all)) => {
                self.xattrs.insert(number, xattr_bytes(&all) as u64);
            }
            (Key::Names(directory, hash), Row::Names(names)) => {
                (self.names).extend(names.into_iter().map(|name| (directory, hash, name)));
            }
            (Key::Chunk(id), Row::Chunk(chunk)) => self.chunks.extend([(id, chunk)]),
            (Key::Open(id), _) => self.open.extend([id]),
            (Key::Orphan(number), Row::Orphan(orphan)) => self.orphans.extend([(number, orphan)]),
            _ => {}
        }
    }

    fn check_names(&self, audit: &mut Audit) {
        let (mut links, mut entries) = (BTreeMap::from([(ROOT, 1)]), BTreeMap::new());
        let mut seen = BTreeSet::new();
        for (directory, hash, name) in &self.names {
            let (holder, file) = (self.inodes.get(directory), self.inodes.get(&name.inode));
            let is_right =
                |file: &Inode| (file.generation, file.kind) == (name.generation, name.kind);
            let is_hashed = self.format.hash(*directory, &name.name) == *hash;
            let is_first = seen.insert((directory, &name.name));
            let mut expect = |holds, problem| audit.expect(holds, *directory, problem);
            expect(
                holder.is_some_and(Inode::is_directory),
                "no directory, but has names",
            );
            expect(file.is_some_and(is_right), "has a name without its file");
            expect(is_hashed && is_first, "has a misplaced name");
            *entries.entry(*directory).or_insert(0) += 1;
            *links.entry(name.inode).or_insert(0) += 1;
            if name.kind == FileKind::Directory {
                *links.entry(*directory).or_insert(0) += 1;
                let parent = holder.map(|holder| (*directory, holder.generation));
                expect(
                    file.map(|file| file.parent) == parent,
                    "is not its child's parent",
                );
            }
        }
        for (&number, inode) in &self.inodes {
            let mut expect = |holds, problem| audit.expect(holds, number, problem);
            let found = links.get(&number).unwrap_or(&0) + u32::from(inode.is_directory());
            expect(found == inode.links, "wrong link count");
            let count = *entries.get(&number).unwrap_or(&0);
            expect(
                !inode.is_directory() || count == inode.size,
                "wrong count of entries",
            );
            expect(number < self.counters.next_inode, "not allocated");
            let xattr_bytes = *self.xattrs.get(&number).unwrap_or(&0);
            expect(xattr_bytes == inode.xattr_bytes(), "wrong size of xattrs");
            let orphan = self.orphans.get(&number);
            expect(inode.links > 0 || orphan.is_some(), "has leaked");
            expect(
                inode.links == 0 || !orphan.is_some_and(|it| it.is_kept),
                "kept, but named",
            );
        }
        let others = self.targets.keys().chain(self.xattrs.keys());
        for &number in self.orphans.keys().chain(others) {
            audit.expect(
                self.inodes.contains_key(&number),
                number,
                "gone, but has rows",
            );
        }
    }

    fn check_tree(&self, audit: &mut Audit) {
        audit.expect(self.inodes.contains_key(&ROOT), ROOT, "missing");
        for (&number, _) in self.inodes.iter().filter(|(_, inode)| inode.is_directory()) {
            let parent = |child: &u64| self.inodes.get(child).map(|inode| inode.parent.0);
            let mut path = std::iter::successors(Some(number), parent).take(self.inodes.len());
            audit.expect(
                path.any(|number| number == ROOT),
                number,
                "not below the root",
            );
        }
    }

    fn check_chunks(&self, audit: &mut Audit) {
        let block_bytes = self.format.block_bytes;
        let mut by_address: Vec<_> = self.chunks.iter().collect();
        by_address.sort_by_key(|(_, chunk)| chunk.address);
        let (mut end, mut used) = (0, self.targets.clone());
        for (id, chunk) in by_address {
            let (count, is_open) = (id.bytes() / block_bytes, self.open.contains(id));
            let addresses = |run: Range<u64>| {
                chunk.address + run.start * block_bytes..chunk.address + run.end * block_bytes
            };
            let runs = chunk.blocks.runs(0..chunk.blocks.end(), true);
            let last = runs.last().map(|run| run.end - 1);
            let list = match (self.inodes.get(&id.inode)).is_some_and(Inode::is_preallocated) {
                true => &mut audit.garbage,
                false => &mut audit.named,
            };
            list.extend(runs.into_iter().map(addresses));
            if is_open {
                let holes = chunk.blocks.runs(0..count, false);
                audit.garbage.extend(holes.into_iter().map(addresses));
            }
            let mut expect = |holds, problem| audit.expect(holds, id.inode, problem);
            expect(chunk.address >= end, "a chunk overlaps another");
            end = end.max(chunk.address + id.bytes());
            expect(
                end <= self.counters.next_address,
                "a chunk is not allocated",
            );
            let Some(last) = last else {
                expect(is_open, "an empty chunk has leaked");
                continue;
            };
            let size = self.inodes.get(&id.inode).map(|inode| inode.size);
            let trim_from = self.orphans.get(&id.inode).and_then(|it| it.trim_from);
            let is_within = size.is_some_and(|size| id.range().start + last * block_bytes < size);
            let is_due = trim_from.is_some_and(|index| index <= id.index);
            expect(
                last < count && (is_within || is_due),
                "has blocks beyond its size",
            );
            *used.entry(id.inode).or_insert(0) += chunk.blocks.count() * block_bytes;
        }
        for (&number, inode) in &self.inodes {
            let found = *used.get(&number).unwrap_or(&0);
            audit.expect(
                found == inode.used_bytes,
                number,
                "wrong count of used bytes",
            );
        }
        for id in &self.open {
            audit.expect(
                self.chunks.contains_key(id),
                id.inode,
                "an open chunk is missing",
            );
        }
    }

    fn check_totals(&self, audit: &mut Audit) {
        let found = Counters {
            data_bytes: (self.inodes.values())
                .map(|inode| inode.used_bytes + inode.xattr_bytes())
                .sum(),
            names: self.names.len() as u64,
            files: self.inodes.len() as u64,
            ..self.counters
        };
        if found != self.counters {
            let stored = self.counters;
            (audit.problems).push(format!("the totals are {stored:?}, not {found:?}"));
        }
    }
}
