//! The index of changed blocks: the highest writer that has changed each part of a layer.
//!
//! It is a tree of two levels. A leaf has 64 *slices* of 64 KiB, and an inner row has 64 leaves. A diff or
//! revert compares only the slices that a writer at or above the older watermark has changed.
//!
//! Invariants: while a disk has a snapshot, every overwrite that can change what it reads is recorded; the
//! index may name more, and has at most one row for each 4 MiB, however many snapshots come and go.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, WriterId};
use hedgerow_protocol::{LEVEL_CHANGE_INDEX, LayerView, MapTarget};

use super::retention;
use crate::fields::{Put, Take};
use crate::shard::apply::Apply;
use crate::shard::map::{Entry, LayerAt};
use crate::shard::{ShardMachine, keys};
use crate::state::{StateError, View};

/// Slices in a leaf, and leaves in an inner row.
const FAN_OUT: u32 = u64::BITS;
const SLICE_BLOCKS: u32 = 128;
const LEAF: u8 = 0;
const INNER: u8 = 1;

/// What the keys of a layer's rows begin with.
pub(in crate::shard) fn prefix(at: LayerAt) -> Vec<u8> {
    let put = Put::new(keys::CHANGED).u64(at.family.0).u32(at.index.0);
    put.u64(at.layer.0).done()
}

fn key(at: LayerAt, height: u8, number: u32) -> Vec<u8> {
    Put::value()
        .bytes(&prefix(at))
        .u8(height)
        .u32(number)
        .done()
}

/// Writers, each with the bits of the parts that it has changed last.
#[derive(Default)]
struct Node(Vec<(WriterId, u64)>);

impl Node {
    fn decode(value: &[u8]) -> Result<Self, StateError> {
        let (mut take, mut node) = (Take::new(value, "changed blocks"), Self::default());
        while !take.clone().rest().is_empty() {
            node.0.push((WriterId(take.varint()?), take.u64()?));
        }
        Ok(node)
    }

    fn read(view: &dyn View, key: &[u8]) -> Result<Self, StateError> {
        Self::decode(&view.get(key)?.unwrap_or_default())
    }

    fn encode(&self) -> Vec<u8> {
        let put = |put: Put, (writer, bits): &(WriterId, u64)| put.varint(writer.0).u64(*bits);
        self.0.iter().fold(Put::value(), put).done()
    }

    /// The parts that `writer` or a later one has changed.
    fn since(&self, writer: WriterId) -> u64 {
        let later = self.0.iter().filter(|(by, _)| *by >= writer);
        later.fold(0, |all, (_, bits)| all | bits)
    }

    /// Returns false if it says so already.
    fn raise(&mut self, writer: WriterId, bits: u64) -> bool {
        let raised = bits & !self.since(writer);
        let mut own = raised;
        self.0.retain_mut(|(by, bits)| {
            own |= if *by == writer {
                std::mem::take(bits)
            } else {
                0
            };
            *bits &= !raised;
            *bits != 0
        });
        self.0.push((writer, own));
        raised != 0
    }
}

/// Raises the parts `first..=last` of all rows at `height`. Returns whether any row has changed.
fn raise(
    apply: &mut Apply<'_>,
    (at, height): (LayerAt, u8),
    (first, last): (u32, u32),
    writer: WriterId,
) -> Result<bool, StateError> {
    let mut has_changed = false;
    for number in first / FAN_OUT..=last / FAN_OUT {
        let (start, key) = (number * FAN_OUT, key(at, height, number));
        let (low, high) = (first.saturating_sub(start), (last - start).min(FAN_OUT - 1));
        let mut node = Node::read(apply.view(), &key)?;
        if node.raise(
            writer,
            (u64::MAX << low) & (u64::MAX >> (FAN_OUT - 1 - high)),
        ) {
            apply.put(&key, &node.encode())?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Records that `new` is about to overwrite its range, where the layer has the entries `former`.
pub(in crate::shard) fn record(
    apply: &mut Apply<'_>,
    container: ContainerId,
    at: LayerAt,
    new: &Entry,
    former: &[Entry],
) -> Result<(), StateError> {
    let retention = apply.retention(container.disk)?;
    if retention.keep_below == WriterId(0) || apply.level()? < LEVEL_CHANGE_INDEX {
        return Ok(());
    }
    let is_hole = |entry: &Entry| entry.target == MapTarget::Hole;
    // Without a parent, a discard changes only the blocks that had data.
    let changed = match is_hole(new) {
        true if active(Mutant::DiscardNotIndexed) => &[],
        true if !retention.keeps_holes => former,
        _ => std::slice::from_ref(new),
    };
    for entry in changed.iter().filter(|it| *it == new || !is_hole(it)) {
        let (first, end) = (
            entry.first_block.max(new.first_block),
            entry.end().min(new.end()),
        );
        let (first, last) = (first / SLICE_BLOCKS, (end - 1) / SLICE_BLOCKS);
        if raise(apply, (at, LEAF), (first, last), new.version.writer)? {
            let leaves = (first / FAN_OUT, last / FAN_OUT);
            raise(apply, (at, INNER), leaves, new.version.writer)?;
        }
    }
    Ok(())
}

/// The blocks of one layer in which two chains may differ.
#[derive(Clone, Copy)]
pub(super) struct Changed {
    at: LayerAt,
    since: WriterId,
}

impl Changed {
    /// `None` unless the chains differ only in their own watermarks, and the index covers the older one.
    pub(super) fn between(
        view: &dyn View,
        container: ContainerId,
        (old, new): (&[LayerView], &[LayerView]),
    ) -> Result<Option<Self>, StateError> {
        let (Some((one, ancestors)), Some((other, same))) = (old.split_first(), new.split_first())
        else {
            return Ok(None);
        };
        let since = one.watermark.into_iter().chain(other.watermark).min();
        let Some(since) = since.filter(|_| one.layer == other.layer && ancestors == same) else {
            return Ok(None);
        };
        let is_indexed = ShardMachine::feature_level(view)? >= LEVEL_CHANGE_INDEX
            && (since > retention::newest_unindexed(view, container.disk)?
                || active(Mutant::OldSnapshotTakenForIndexed));
        let at = LayerAt::of(container, one.layer);
        Ok(is_indexed.then_some(Self { at, since }))
    }

    /// The first changed range within `first..end`. It ends with its leaf at the latest.
    pub(super) fn next(
        self,
        view: &dyn View,
        (first, end): (u32, u32),
    ) -> Result<Option<(u32, u32)>, StateError> {
        let (first_slice, last_inner) = (first / SLICE_BLOCKS, key(self.at, INNER + 1, 0));
        let first_leaf = first_slice / FAN_OUT;
        let mut from = key(self.at, INNER, first_leaf / FAN_OUT);
        while let Some((found, value)) = view.scan(&from, &last_inner, 1)?.pop() {
            let number = Take::new(&found[found.len() - 4..], "changed blocks").u32()?;
            let leaves = Node::decode(&value)?.since(self.since);
            let leaves = (0..FAN_OUT).filter(|bit| leaves >> bit & 1 == 1);
            for leaf in leaves
                .map(|bit| number * FAN_OUT + bit)
                .filter(|it| *it >= first_leaf)
            {
                let slices = Node::read(view, &key(self.at, LEAF, leaf))?.since(self.since);
                let slices = slices & (u64::MAX << first_slice.saturating_sub(leaf * FAN_OUT));
                if slices != 0 {
                    let slice = leaf * FAN_OUT + slices.trailing_zeros();
                    let count = (slices >> slices.trailing_zeros()).trailing_ones();
                    let to = (slice + count).saturating_mul(SLICE_BLOCKS).min(end);
                    let range = ((slice * SLICE_BLOCKS).max(first), to);
                    return Ok(Some(range).filter(|(from, to)| from < to));
                }
            }
            from = key(self.at, INNER, number + 1);
        }
        Ok(None)
    }
}
