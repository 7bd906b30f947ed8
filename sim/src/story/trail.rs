//! What a story follows: a container, some of its blobs, and a stretch of time.
//!
//! A blob belongs to a write if it has that write's bytes for the block. Where the bytes are encrypted
//! or wrong, it does if the write's node first sent it while the write was under way.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hedgerow_env::{BlobName, ContainerId, FamilyId, StoreId, VirtualDiskId};
use hedgerow_jepsen::check::{BlockOp, ZEROS};
use hedgerow_protocol::{Change, LOG_INDEX};

use super::exchanges::{Blob, Exchange, What};
use super::steps::{Kind, Steps, Weight};
use crate::oracles::anomaly::{Access, Anomaly};
use crate::plan::contents::GARBAGE;
use crate::plan::locations::{BlockLocation, SECTOR_BYTES, block_name};
use crate::plan::{ClientId, Plan};
use crate::run::Report;
use crate::words::listed;
use crate::world::NodeIndex;

const FIRST_DISK: (FamilyId, VirtualDiskId) = (FamilyId(1), VirtualDiskId(1));

pub(super) struct Trail<'a> {
    /// All of the run.
    pub(super) exchanges: &'a [Exchange],
    pub(super) container: ContainerId,
    /// The blobs of the write, and those into which compaction moved the block.
    pub(super) blobs: Vec<BlobName>,
    /// The blobs of the write whose data the wrong read returned.
    pub(super) other_blobs: Vec<BlobName>,
    /// The blobs of the write log that have the write, and the other write.
    pub(super) logged: Option<BlobName>,
    pub(super) other_logged: Option<BlobName>,
    /// The block that was read wrongly, and how; none if the failure names a blob.
    pub(super) wrong_read: Option<(BlockLocation, Anomaly<'a>)>,
    pub(super) write: Option<Access<'a>>,
    pub(super) during: RangeInclusive<u64>,
    /// The node of each store.
    nodes: BTreeMap<StoreId, NodeIndex>,
    /// The fragment that each member of a companion holds.
    positions: BTreeMap<(ContainerId, StoreId), u8>,
}

impl<'a> Trail<'a> {
    /// Follows the write that a read should have returned.
    pub(super) fn of_read(
        plan: &Plan,
        anomaly: Anomaly<'a>,
        exchanges: &'a [Exchange],
    ) -> Option<Self> {
        let location = BlockLocation::of(plan, anomaly.block)?;
        let container = container_of(&location, exchanges)?;
        let blobs_of = |write: Option<Access<'_>>| {
            let mut names = Vec::new();
            for (exchange, blob) in sent(exchanges) {
                let name = blob.header.name;
                if name.container == container
                    && !names.contains(&name)
                    && write.is_some_and(|write| carries(exchange, blob, &location, &write))
                {
                    names.push(name);
                }
            }
            let meanwhile = exchanges
                .iter()
                .filter(|one| write.is_some_and(|write| is_during(one, &write)));
            names.extend(meanwhile.filter_map(|exchange| match &exchange.what {
                What::Command(_, command, _) => {
                    super::shard::referred(command, container, &location)
                }
                _ => None,
            }));
            with_moves(names, &location, exchanges)
        };
        let (write, read) = (anomaly.expected, anomaly.read);
        let logged = |write: Option<Access<'_>>| {
            super::write_log::blob_of(container, &location, &write?, exchanges)
        };
        let from_ns = write.or(anomaly.source).map_or(0, |one| one.record.began);
        Some(Self {
            exchanges,
            container,
            blobs: blobs_of(write),
            other_blobs: blobs_of(anomaly.source),
            logged: logged(write),
            other_logged: logged(anomaly.source),
            wrong_read: Some((location, anomaly)),
            write,
            during: from_ns.min(read.record.began)..=read.last_ns(),
            nodes: nodes_of_stores(exchanges),
            positions: positions(exchanges),
        })
    }

    /// Follows the first blob that `text` names.
    pub(super) fn of_named_blob(
        plan: &Plan,
        report: &'a Report,
        text: &str,
        exchanges: &'a [Exchange],
    ) -> Option<Self> {
        let named = sent(exchanges).filter_map(|(exchange, blob)| {
            let at = find_name(text, &blob.header.name.to_string())?;
            Some((at, exchange, blob))
        });
        let (_, first, blob) = named.min_by_key(|(at, exchange, _)| (*at, exchange.began_ns))?;
        let name = blob.header.name;
        let written = origin(name, exchanges);
        let write = (sent(exchanges).find(|(_, blob)| blob.header.name == written))
            .and_then(|first| first_write_in(plan, report, first));
        let own_write = write.filter(|_| written == name);
        let from_ns = own_write.map_or(first.began_ns, |write| write.record.began);
        Some(Self {
            exchanges,
            container: name.container,
            blobs: vec![name],
            other_blobs: Vec::new(),
            logged: None,
            other_logged: None,
            wrong_read: None,
            write,
            during: from_ns..=u64::try_from(report.virtual_time.as_nanos()).unwrap_or(u64::MAX),
            nodes: nodes_of_stores(exchanges),
            positions: positions(exchanges),
        })
    }

    pub(super) fn title(&self) -> String {
        let container = self.container;
        match (self.wrong_read, self.write) {
            (None, _) => format!("What happened to blob {}:", self.blobs[0]),
            (Some(_), Some(write)) => {
                format!(
                    "What happened to that {}, in container {container}:",
                    write.noun()
                )
            }
            (Some(_), None) => format!("What happened to that block, in container {container}:"),
        }
    }

    /// The moments near which steps matter most: the write, and the wrong read or the failure.
    pub(super) fn moments_ns(&self) -> [u64; 2] {
        let written_ns = self.write.map(|write| write.last_ns());
        [
            written_ns.unwrap_or(0).max(*self.during.start()),
            *self.during.end(),
        ]
    }

    /// The exchanges of its stretch of time.
    pub(super) fn exchanges_during(&self) -> impl Iterator<Item = &'a Exchange> {
        (self.exchanges.iter()).filter(|exchange| self.during.contains(&exchange.at_ns))
    }

    /// Whether the wrong read was under way.
    pub(super) fn is_reading(&self, at_ns: u64) -> bool {
        (self.wrong_read).is_some_and(|(_, anomaly)| at_ns >= anomaly.read.record.began)
    }

    /// A blob in words, which say whose it is.
    pub(super) fn blob(&self, name: BlobName) -> String {
        let short = format!("blob {}:{}", name.writer, name.sequence);
        match self.wrong_read {
            _ if name.container.index == LOG_INDEX => format!("log {short}"),
            _ if name.container != self.container => format!("blob {name}"),
            _ if self.blobs.contains(&name) => short,
            _ if self.other_blobs.contains(&name) => format!("the other write's {short}"),
            _ => format!("another {short}"),
        }
    }

    /// What `store` holds of a blob: the blob, or one of its fragments.
    pub(super) fn copy(&self, store: StoreId, name: BlobName) -> String {
        match self.positions.get(&(name.container, store)) {
            Some(position) => format!("fragment {position} of {}", self.blob(name)),
            None => self.blob(name),
        }
    }

    /// Whether the blob has the write, in the map or in the log.
    pub(super) fn follows(&self, name: BlobName) -> bool {
        self.blobs.contains(&name) || self.logged == Some(name)
    }

    /// Whether this is its container, or a companion in which a followed blob lies.
    pub(super) fn has_container(&self, container: ContainerId) -> bool {
        container == self.container || self.blobs.iter().any(|blob| blob.container == container)
    }

    pub(super) fn node_of(&self, store: StoreId) -> Option<NodeIndex> {
        self.nodes.get(&store).copied()
    }

    /// Stores in words, by their nodes.
    pub(super) fn stores(&self, stores: &[StoreId]) -> String {
        let name = |store: &StoreId| match self.node_of(*store) {
            Some(node) => node.to_string(),
            None => store.to_string(),
        };
        let mut names = Vec::from_iter(stores.iter().map(name));
        names.sort();
        match names.len() {
            0 => "no member".to_owned(),
            _ => listed(names),
        }
    }

    /// Tells of the write and of the wrong read.
    pub(super) fn tell_clients(&self, steps: &mut Steps) {
        let essential = (Kind::Client, Weight::Essential);
        if let Some(write) = self.write {
            tell_change(&write, "the", steps);
        }
        let Some((_, anomaly)) = self.wrong_read else {
            return;
        };
        if let Some(source) = anomaly.source {
            tell_change(&source, "the other", steps);
        }
        let (read, returned) = (anomaly.read, anomaly.returned());
        let (block, began) = (block_name(anomaly.block), read.record.began);
        let text = format!("the read of {block} returned {returned}");
        steps.add_start(
            began,
            Weight::Notable,
            format!("a client began to read {block}"),
        );
        steps.add(read.last_ns(), essential, None, text);
    }
}

fn tell_change(change: &Access<'_>, which: &str, steps: &mut Steps) {
    let (BlockOp::Write {
        first_block, count, ..
    }
    | BlockOp::Zero { first_block, count }
    | BlockOp::Read { first_block, count }) = *change.record.op;
    let blocks = match count {
        1 => block_name(first_block),
        _ => format!("blocks {first_block} to {}", first_block + count - 1),
    };
    let (noun, ending) = (change.noun(), change.ending());
    let through = writer_of(change).map(|node| format!(" through {node}"));
    let through = through.unwrap_or_default();
    let text = format!("a client began {which} {noun} of {blocks}{through}");
    steps.add_start(change.record.began, Weight::Essential, text);
    let text = format!("{which} {noun} {ending}");
    steps.add(
        change.last_ns(),
        (Kind::Client, Weight::Essential),
        None,
        text,
    );
}

/// The client's write of the first block in use that a blob of the first disk has.
fn first_write_in<'a>(
    plan: &Plan,
    report: &'a Report,
    (first, blob): (&Exchange, &Blob),
) -> Option<Access<'a>> {
    let container = blob.header.name.container;
    let mut blocks = (0..plan.hot_blocks).filter_map(|block| BlockLocation::of(plan, block));
    let location = blocks.find(|one| {
        (container.disk, container.index) == (FIRST_DISK.1, one.container)
            && offset_in(blob, one).is_some()
    })?;
    let accesses = report.history.records();
    let mut accesses = accesses.filter_map(|one| Access::of(one, location.block));
    accesses.find(|one| !one.is_read() && carries(first, blob, &location, one))
}

/// The blob in which the first data of `name` was written, before any compaction or coding.
fn origin(mut name: BlobName, exchanges: &[Exchange]) -> BlobName {
    for exchange in exchanges.iter().rev() {
        if let What::Command(_, command, _) = &exchange.what
            && let Some(one) = super::shard::relocation_of(command)
            && (one.container, one.writer, one.sequence)
                == (name.container, name.writer, name.sequence)
            && let Some(moved) = one.moves.first()
        {
            name = moved.from;
        }
    }
    name
}

/// The node whose proxy a write went to.
pub(super) fn writer_of(write: &Access<'_>) -> Option<NodeIndex> {
    (write.tag != ZEROS).then(|| ClientId::node_of_tag(write.tag))?
}

/// Where `text` has `name`, and not a longer name that begins alike.
pub(super) fn find_name(text: &str, name: &str) -> Option<usize> {
    let is_whole = |at: &usize| !text[at + name.len()..].starts_with(|c: char| c.is_ascii_digit());
    text.match_indices(name).map(|(at, _)| at).find(is_whole)
}

/// Every copy of a blob that a member was sent.
pub(super) fn sent(exchanges: &[Exchange]) -> impl Iterator<Item = (&Exchange, &Blob)> {
    exchanges
        .iter()
        .filter_map(|exchange| match &exchange.what {
            What::Store(_, blob, _) | What::Coordinate(_, blob, ..) if exchange.is_served => {
                Some((exchange, blob))
            }
            _ => None,
        })
}

/// The other disks get their ids from the root, so only the bytes of a blob show which is whose.
fn container_of(location: &BlockLocation, exchanges: &[Exchange]) -> Option<ContainerId> {
    let ((family, disk), index) = (FIRST_DISK, location.container);
    if location.is_of_first_disk() {
        return Some(ContainerId {
            family,
            disk,
            index,
        });
    }
    let mut blobs = sent(exchanges).map(|(_, blob)| blob);
    let has_block =
        |blob: &&Blob| tag_in(blob, location).is_some_and(|tag| ![ZEROS, GARBAGE].contains(&tag));
    Some(blobs.find(has_block)?.header.name.container)
}

/// The unit of `blob` that has the block, and the sector in that unit.
pub(super) fn offset_in(blob: &Blob, location: &BlockLocation) -> Option<(u16, u32)> {
    blob.header.ranges().into_iter().find_map(|range| {
        let offset = location.within(range.first_block, range.blocks)?;
        Some((range.unit, u32::from(range.unit_offset_blocks) + offset))
    })
}

/// The tag of the bytes that `blob` has for the block, if they can be read.
pub(super) fn tag_in(blob: &Blob, location: &BlockLocation) -> Option<u64> {
    let is_readable = blob.header.key == 0 && blob.header.position().is_none();
    let (unit, sector) = offset_in(blob, location).filter(|_| is_readable)?;
    let (record, (at, length)) = (
        blob.header.units.get(usize::from(unit))?,
        blob.header.unit_range(unit)?,
    );
    let at = usize::try_from(at).ok()?;
    let stored = blob.payload.get(at..at + usize::try_from(length).ok()?)?;
    let plain = hedgerow_proxy::decode_unit(record, blob.payload.slice_ref(stored), record.digest);
    let [first, end] =
        [sector, sector + location.sectors].map(|sector| (sector * SECTOR_BYTES) as usize);
    Some(location.tag_of(plain.ok()?.get(first..end)?))
}

/// Whether `blob` has new writes. Compaction keeps the versions of the writes that it moves.
pub(super) fn is_first_copy(blob: &Blob) -> bool {
    let (name, version) = (blob.header.name, blob.header.version);
    let mut versions = blob.header.ranges().into_iter().map(|range| range.version);
    version.sequence == name.sequence && versions.all(|one| one == version)
}

/// Whether `blob` is one of `write`; see the file's head.
fn carries(exchange: &Exchange, blob: &Blob, location: &BlockLocation, write: &Access<'_>) -> bool {
    if !is_first_copy(blob) || write.tag == ZEROS || offset_in(blob, location).is_none() {
        return false;
    }
    match tag_in(blob, location) {
        Some(tag) if tag != GARBAGE => tag == write.tag,
        _ => is_during(exchange, write),
    }
}

/// Whether the node of `write` made the call while that write was under way.
pub(super) fn is_during(exchange: &Exchange, write: &Access<'_>) -> bool {
    let end_ns = write.record.end.map_or(u64::MAX, |(at_ns, _)| at_ns);
    (write.record.began..=end_ns).contains(&exchange.began_ns)
        && writer_of(write) == Some(exchange.caller)
}

/// `names`, and the blobs into which compaction moved the block out of them.
fn with_moves(
    mut names: Vec<BlobName>,
    location: &BlockLocation,
    exchanges: &[Exchange],
) -> Vec<BlobName> {
    for exchange in exchanges {
        if let What::Command(_, command, _) = &exchange.what
            && let Some(one) = super::shard::relocation_of(command)
        {
            let name = BlobName {
                container: one.container,
                writer: one.writer,
                sequence: one.sequence,
            };
            let mut moves = one.moves.iter().filter(|moved| names.contains(&moved.from));
            if moves.any(|moved| location.within(moved.first_block, moved.blocks).is_some()) {
                names.push(name);
            }
        }
    }
    names
}

/// A member keeps its position for as long as it is one.
fn positions(exchanges: &[Exchange]) -> BTreeMap<(ContainerId, StoreId), u8> {
    let mut positions = BTreeMap::new();
    for exchange in exchanges {
        if let What::Feed(
            store,
            Change::Placed {
                container,
                placement,
            },
        ) = &exchange.what
            && let Some(position) = container.scheme().and(placement.position_of(*store))
        {
            positions.insert((*container, *store), position);
        }
    }
    positions
}

fn nodes_of_stores(exchanges: &[Exchange]) -> BTreeMap<StoreId, NodeIndex> {
    let pairs = exchanges.iter().filter_map(|exchange| match exchange.what {
        What::Store(store, ..)
        | What::Coordinate(store, ..)
        | What::Read(store, ..)
        | What::Fetch(store, ..) => Some((store, exchange.server)),
        What::Feed(store, _) => Some((store, exchange.caller)),
        _ => None,
    });
    pairs.collect()
}
