//! What the shard did with the blobs and the block of a story: commits, recoveries, moves, look-ups, and
//! what it told the members.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hedgerow_env::{BlobName, ContainerId, GroupId, Sequence, WriterId};
use hedgerow_protocol::{
    AttemptEnd, Change, Commit, CommitTarget, DedupCommand, HistoryCommand, MapTarget, Reference,
    Relocate, ShardCommand, ShardOutcome, StagingCommand,
};

use super::exchanges::{Answer, Exchange, What};
use super::steps::{Kind, Steps, Weight};
use super::trail::Trail;
use crate::oracles::anomaly::seconds;
use crate::oracles::place;
use crate::plan::locations::{BlockLocation, SECTOR_BYTES};
use crate::words::listed;

/// A command in words, and what it does if it is applied.
struct Told {
    weight: Weight,
    command: String,
    effect: String,
}

fn told(weight: Weight, command: String, effect: impl Into<String>) -> Option<Told> {
    let effect = effect.into();
    Some(Told {
        weight,
        command,
        effect,
    })
}

pub(super) fn tell(trail: &Trail<'_>, steps: &mut Steps) {
    let mut teller = Teller {
        trail,
        entry: 0..0,
        epochs: BTreeMap::new(),
        committed_ns: committed_ns(trail),
    };
    for exchange in trail.exchanges_during() {
        match &exchange.what {
            What::Command(group, command, answer) => {
                if let Some(told) = teller.command(exchange, command, answer) {
                    add(exchange, *group, told, answer, steps);
                }
            }
            What::Feed(_, change) => teller.feed(exchange, change, steps),
            What::Lookup(..) => tell_lookup(trail, exchange, steps),
            _ => {}
        }
    }
    tell_open_range(trail, steps);
    tell_what_is_missing(trail, steps);
}

fn add(
    exchange: &Exchange,
    group: GroupId,
    told: Told,
    answer: &Answer<ShardOutcome>,
    steps: &mut Steps,
) {
    let (caller, command) = (exchange.caller, told.command);
    let shard = format!("shard {group} on {}", exchange.server);
    let (weight, text) = match answer {
        Ok(ShardOutcome::Refused(why)) => {
            (told.weight, format!("{shard} refused {command}: {why}"))
        }
        Ok(_) if told.effect.is_empty() => (told.weight, format!("{shard} applied {command}")),
        Ok(_) => (
            told.weight,
            format!("{shard} applied {command}: {}", told.effect),
        ),
        Err(why) => {
            let text = match exchange.is_served {
                true => format!("{shard} received {command} but gave no outcome: {why}"),
                false => format!("{caller} sent {command} to {shard} and got no answer: {why}"),
            };
            (told.weight.min(Weight::Notable), text)
        }
    };
    steps.add(exchange.at_ns, (Kind::Shard, weight), None, text);
}

struct Teller<'a> {
    trail: &'a Trail<'a>,
    /// The sectors of the map entry that has the block, as the commits so far have left it.
    entry: Range<u32>,
    /// The newest placement epoch that was told of each container.
    epochs: BTreeMap<ContainerId, u64>,
    committed_ns: Option<u64>,
}

impl Teller<'_> {
    fn name(&self, writer: WriterId, sequence: Sequence) -> BlobName {
        BlobName {
            container: self.trail.container,
            writer,
            sequence,
        }
    }

    /// The first followed blob of `container` among `sequences`.
    fn followed(
        &self,
        container: ContainerId,
        writer: WriterId,
        sequences: &[Sequence],
    ) -> Option<BlobName> {
        let mut names = self.trail.blobs.iter().copied();
        names.find(|name| {
            (name.container, name.writer) == (container, writer)
                && sequences.contains(&name.sequence)
        })
    }

    fn command(
        &mut self,
        exchange: &Exchange,
        command: &ShardCommand,
        answer: &Answer<ShardOutcome>,
    ) -> Option<Told> {
        let trail = self.trail;
        if let Some((location, _)) = &trail.wrong_read
            && let Some(blob) = referred(command, trail.container, location)
        {
            let effect = format!("the block now refers to {}", trail.blob(blob));
            return told(
                Weight::Essential,
                "a deduplicated COMMIT".to_owned(),
                effect,
            );
        }
        if let Some((word, commit)) = commit_of(command) {
            let is_applied = matches!(answer, Ok(ShardOutcome::Committed { .. }));
            let is_void = matches!(answer, Ok(ShardOutcome::Ended(_)));
            let is_own = commit.container == trail.container && !is_void;
            return is_own.then(|| self.commit(word, commit, is_applied))?;
        }
        if let Some(relocate) = relocation_of(command) {
            let is_own = relocate.container.home() == trail.container.home();
            return is_own.then(|| self.relocation(relocate))?;
        }
        self.other_than_commit(exchange, command, answer)
    }

    fn other_than_commit(
        &mut self,
        exchange: &Exchange,
        command: &ShardCommand,
        answer: &Answer<ShardOutcome>,
    ) -> Option<Told> {
        let trail = self.trail;
        let is_waiting =
            !trail.blobs.is_empty() && self.committed_ns.is_none_or(|at| exchange.at_ns < at);
        let weight = [Weight::Detail, Weight::Essential][usize::from(is_waiting)];
        match command {
            ShardCommand::Void {
                container,
                writer,
                sequences,
                ..
            } => {
                let blob = self.followed(*container, *writer, sequences)?;
                let applied = (blob.sequence, AttemptEnd::Applied);
                let effect = match answer {
                    Ok(ShardOutcome::Ended(ends)) if ends.contains(&applied) => {
                        "it answered that the blob was already committed"
                    }
                    _ => "it answered that the blob was not committed and never will be",
                };
                told(
                    Weight::Essential,
                    format!("the VOID of {}", trail.blob(blob)),
                    effect,
                )
            }
            ShardCommand::Confirm { store, names } => {
                let (name, _) = names.iter().find(|(name, _)| trail.blobs.contains(name))?;
                let (member, name) = (trail.stores(&[*store]), trail.copy(*store, *name));
                let effect = format!("{member} says that it holds {name}");
                told(Weight::Notable, "a CONFIRM".to_owned(), effect)
            }
            ShardCommand::Fence {
                container,
                generation,
                writers,
                ..
            } if *container == trail.container => {
                let writers = listed(writers.iter().map(ToString::to_string));
                let effect = format!(
                    "only writer {writers} (generation {}) may commit",
                    generation.0
                );
                told(
                    weight.min(Weight::Notable),
                    format!("the FENCE of {}", exchange.caller),
                    effect,
                )
            }
            ShardCommand::Staging(StagingCommand::Close { container, id })
                if is_waiting && *container == trail.container =>
            {
                let name = trail.blob(*trail.blobs.iter().find(|blob| blob.writer == id.writer)?);
                let effect = format!("recovery will no longer look for {name}");
                told(
                    weight,
                    format!("the CLOSE RANGE of {}", exchange.caller),
                    effect,
                )
            }
            _ => None,
        }
    }

    fn commit(&mut self, word: &str, commit: &Commit, is_applied: bool) -> Option<Told> {
        let (trail, name) = (self.trail, self.name(commit.writer, commit.sequence));
        let holders = format!("held by {}", trail.stores(&commit.acknowledged));
        let command = format!("the {word} of {}", trail.blob(name));
        let Some((location, _)) = &trail.wrong_read else {
            return told(Weight::Essential, command, holders)
                .filter(|_| trail.blobs.contains(&name));
        };
        let mut extents = commit.extents.iter();
        let Some((extent, offset)) =
            extents.find_map(|one| Some((one, location.within(one.first_block, one.blocks)?)))
        else {
            return is_applied.then(|| self.neighbour(commit, location))?;
        };
        if is_applied {
            self.entry = extent.first_block..extent.first_block + extent.blocks;
        }
        let is_spoken_of = trail.blobs.contains(&name) || trail.other_blobs.contains(&name);
        match extent.target {
            CommitTarget::Hole => {
                let command = format!("the {word} of zeroing {}:{}", name.writer, name.sequence);
                told(Weight::Essential, command, "the block is now a hole")
            }
            CommitTarget::Data {
                unit,
                unit_offset_blocks,
                ..
            } => {
                let place = place(unit, unit_offset_blocks, offset);
                let weight = if is_spoken_of {
                    Weight::Essential
                } else {
                    Weight::Notable
                };
                told(
                    weight,
                    format!("{command}, {holders}"),
                    format!("the block is at {place}"),
                )
            }
        }
    }

    /// A commit that overwrites another part of the block's map entry.
    fn neighbour(&mut self, commit: &Commit, location: &BlockLocation) -> Option<Told> {
        let mut ranges =
            (commit.extents.iter()).map(|one| one.first_block..one.first_block + one.blocks);
        let cut = ranges.find(|cut| cut.start < self.entry.end && self.entry.start < cut.end)?;
        let (entry, overwritten) = (blocks(location, &self.entry), blocks(location, &cut));
        match cut.start < location.sector {
            true => self.entry.start = cut.end,
            false => self.entry.end = cut.start,
        }
        let effect = format!("it overwrites a part of the map entry of {entry}");
        told(
            Weight::Essential,
            format!("a COMMIT of {overwritten}"),
            effect,
        )
    }

    fn relocation(&mut self, relocate: &Relocate) -> Option<Told> {
        let (trail, mut name) = (self.trail, self.name(relocate.writer, relocate.sequence));
        name.container = relocate.container;
        let job = match relocate.container.scheme() {
            Some(scheme) => format!("the RELOCATE of {scheme} coding"),
            None => "compaction's RELOCATE".to_owned(),
        };
        let (to, holders) = (trail.blob(name), trail.stores(&relocate.acknowledged));
        let Some((location, _)) = &trail.wrong_read else {
            let is_source = relocate
                .moves
                .iter()
                .any(|moved| trail.blobs.contains(&moved.from));
            let sources = BTreeSet::from_iter(relocate.moves.iter().map(|moved| moved.from));
            let effect = match (sources.first(), sources.len()) {
                (Some(only), 1) => format!("it has data of {}, and is", trail.blob(*only)),
                (_, count) => format!("it has data of {count} blobs, and is"),
            };
            let effect = format!("{effect} held by {holders}");
            let told = told(Weight::Essential, format!("{job} to {to}"), effect);
            return told.filter(|_| is_source || trail.blobs.contains(&name));
        };
        let mut moves = relocate.moves.iter();
        let (moved, offset) =
            moves.find_map(|one| Some((one, location.within(one.first_block, one.blocks)?)))?;
        self.entry = moved.first_block..moved.first_block + moved.blocks;
        let (from, place) = (
            trail.blob(moved.from),
            place(moved.unit, moved.unit_offset_blocks, offset),
        );
        let fragment = relocate.container.scheme().map(|scheme| {
            let (position, _) = hedgerow_erasure::locate(scheme, moved.unit);
            format!(", in fragment {position}")
        });
        let fragment = fragment.unwrap_or_default();
        let effect = format!("the block is to move from {from} to {to}, {place}{fragment}");
        told(Weight::Essential, job, effect)
    }

    /// Whether this epoch of the container is yet to be told. From now on it is not.
    fn is_new(&mut self, container: ContainerId, epoch: u64) -> bool {
        let told = self.epochs.entry(container).or_default();
        let is_new = *told < epoch;
        *told = epoch.max(*told);
        is_new
    }

    fn feed(&mut self, exchange: &Exchange, change: &Change, steps: &mut Steps) {
        let trail = self.trail;
        let (weight, news) = match change {
            Change::Placed {
                container,
                placement,
            } if trail.has_container(*container) && self.is_new(*container, placement.epoch.0) => {
                let members = place::members(placement, |store| trail.stores(&[store]));
                let text = format!(
                    "placement epoch {} has the members {members}",
                    placement.epoch.0
                );
                return steps.add(exchange.at_ns, (Kind::Shard, Weight::Detail), None, text);
            }
            Change::Incomplete { blob, .. } if trail.blobs.contains(blob) => (
                Weight::Notable,
                format!("it lacks {} and must fetch it", trail.blob(*blob)),
            ),
            Change::Collected {
                container,
                writer,
                sequences,
            } => {
                let Some(blob) = self.followed(*container, *writer, sequences) else {
                    return;
                };
                // A blob that the block has moved out of is expected to go.
                let weight = match trail.blobs.last() == Some(&blob) {
                    true => Weight::Essential,
                    false => Weight::Detail,
                };
                let text = format!("{} is garbage and must be deleted", trail.blob(blob));
                (weight, text)
            }
            Change::Retire { container, .. } if trail.has_container(*container) => (
                Weight::Notable,
                "it has left the container and must delete its copies".to_owned(),
            ),
            Change::Trimmed(all) => match all.iter().find(|one| trail.blobs.contains(&one.blob)) {
                Some(one) => (
                    Weight::Notable,
                    format!(
                        "parts of {} are dead and may be trimmed",
                        trail.blob(one.blob)
                    ),
                ),
                None => return,
            },
            _ => return,
        };
        let text = format!("learned from the shard: {news}");
        steps.add(
            exchange.at_ns,
            (Kind::Shard, weight),
            Some(exchange.caller),
            text,
        );
    }
}

pub(super) fn commit_of(command: &ShardCommand) -> Option<(&'static str, &Commit)> {
    Some(match command {
        ShardCommand::Commit(commit) => ("COMMIT", commit),
        ShardCommand::CommitIf(conditional) => ("COMMIT", &conditional.commit),
        ShardCommand::Dedup(DedupCommand::Commit(referring)) => ("COMMIT", &referring.commit),
        ShardCommand::Staging(StagingCommand::Recover { commit, .. }) => {
            ("recovery's COMMIT", &**commit)
        }
        _ => return None,
    })
}

/// The moves of compaction, of a merge, or of a conversion to or from fragments.
pub(super) fn relocation_of(command: &ShardCommand) -> Option<&Relocate> {
    match command {
        ShardCommand::Relocate(one) | ShardCommand::Merge(one) => Some(one),
        ShardCommand::History(HistoryCommand::Relocate(rows)) => Some(&rows.relocate),
        _ => None,
    }
}

/// The blob of another write to which a deduplicated commit makes the block refer.
pub(super) fn referred(
    command: &ShardCommand,
    container: ContainerId,
    location: &BlockLocation,
) -> Option<BlobName> {
    let ShardCommand::Dedup(DedupCommand::Commit(one)) = command else {
        return None;
    };
    let mut references = (one.references.iter()).filter(|_| one.commit.container == container);
    let has_block = |one: &&Reference| location.within(one.first_block, one.blocks).is_some();
    references.find(has_block).map(|reference| reference.blob)
}

/// When a shard's answer first showed that a followed blob was committed.
fn committed_ns(trail: &Trail<'_>) -> Option<u64> {
    let commits = |exchange: &&Exchange| {
        if let Some((MapTarget::Data { blob, .. }, _)) = looked_up(trail, exchange) {
            return trail.blobs.contains(&blob);
        }
        let What::Command(_, command, Ok(ShardOutcome::Committed { .. })) = &exchange.what else {
            return false;
        };
        let referred = (trail.wrong_read.as_ref())
            .and_then(|(location, _)| referred(command, trail.container, location));
        if let Some(blob) = referred {
            return trail.blobs.contains(&blob);
        }
        let named = match relocation_of(command) {
            Some(one) => Some((one.container, one.writer, one.sequence)),
            None => commit_of(command).map(|(_, one)| (one.container, one.writer, one.sequence)),
        };
        (trail.blobs.iter()).any(|blob| Some((blob.container, blob.writer, blob.sequence)) == named)
    };
    trail
        .exchanges_during()
        .find(commits)
        .map(|exchange| exchange.at_ns)
}

/// The followed blob that still waited for its commit at that time.
pub(super) fn uncommitted(trail: &Trail<'_>, at_ns: u64) -> Option<BlobName> {
    let is_waiting = committed_ns(trail).is_none_or(|committed_ns| at_ns < committed_ns);
    trail.blobs.first().copied().filter(|_| is_waiting)
}

/// What a look-up said about the block: its extent's target, and the block's sector in that extent.
pub(super) fn looked_up(trail: &Trail<'_>, exchange: &Exchange) -> Option<(MapTarget, u32)> {
    let (What::Lookup(container, view), Some((location, _))) = (&exchange.what, &trail.wrong_read)
    else {
        return None;
    };
    let mut extents = view
        .extents
        .iter()
        .filter(|_| *container == trail.container);
    extents.find_map(|one| Some((one.target, location.within(one.first_block, one.blocks)?)))
}

fn tell_lookup(trail: &Trail<'_>, exchange: &Exchange, steps: &mut Steps) {
    let Some((target, offset)) = looked_up(trail, exchange) else {
        return;
    };
    let (is_expected, answer) = match target {
        MapTarget::Hole => (
            trail.blobs.is_empty(),
            "it is a hole, which reads as zeros".to_owned(),
        ),
        MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            ..
        } => {
            let place = place(unit, unit_offset_blocks, offset);
            (
                trail.blobs.contains(&blob),
                format!("it is in {}, {place}", trail.blob(blob)),
            )
        }
    };
    let acknowledged_ns = trail.write.and_then(|write| write.acknowledged_ns());
    let is_early =
        acknowledged_ns.is_some_and(|at| (exchange.began_ns..exchange.at_ns).contains(&at));
    let asked = is_early.then(|| format!(" (asked at {})", seconds(exchange.began_ns, 4)));
    let weight = match is_expected && !trail.is_reading(exchange.at_ns) {
        true => Weight::Notable,
        false => Weight::Essential,
    };
    let (leader, asked) = (exchange.server, asked.unwrap_or_default());
    let text = format!("looked the block up in the shard on {leader}{asked}: {answer}");
    steps.add(
        exchange.at_ns,
        (Kind::Shard, weight),
        Some(exchange.caller),
        text,
    );
}

/// Explains why a write was acknowledged before its commit, if it was.
fn tell_open_range(trail: &Trail<'_>, steps: &mut Steps) {
    let acknowledged_ns = trail.write.and_then(|write| write.acknowledged_ns());
    let Some((at_ns, blob)) = acknowledged_ns.and_then(|at| Some((at, uncommitted(trail, at)?)))
    else {
        return;
    };
    let earlier = trail
        .exchanges
        .iter()
        .filter(|exchange| exchange.at_ns <= at_ns);
    let mut changes = earlier.filter_map(|exchange| match &exchange.what {
        What::Command(_, command, Ok(ShardOutcome::Done)) => match &**command {
            ShardCommand::Staging(one) if one.container() == blob.container => {
                Some((exchange, one))
            }
            _ => None,
        },
        _ => None,
    });
    if let Some((exchange, StagingCommand::Open { id, members, .. })) = changes.next_back()
        && id.writer == blob.writer
    {
        let members = trail.stores(&Vec::from_iter(members.iter().map(|member| member.store)));
        let text = format!(
            "opened a staged range on {members}: its writes are acknowledged before their COMMIT"
        );
        steps.add(
            exchange.at_ns,
            (Kind::Shard, Weight::Essential),
            Some(exchange.caller),
            text,
        );
    }
}

/// Tells of a commit and a look-up that did not happen.
fn tell_what_is_missing(trail: &Trail<'_>, steps: &mut Steps) {
    let (end_ns, essential) = (*trail.during.end(), (Kind::Shard, Weight::Essential));
    if let Some(blob) = uncommitted(trail, end_ns) {
        let text = format!(
            "the shard had still not confirmed a COMMIT of {}",
            trail.blob(blob)
        );
        steps.add(end_ns, essential, None, text);
    }
    let mut meanwhile = (trail.exchanges_during()).filter(|one| trail.is_reading(one.at_ns));
    if trail.wrong_read.is_some() && meanwhile.all(|one| looked_up(trail, one).is_none()) {
        let text = "no proxy looked the block up during this read (proxies cache the map)";
        steps.add(end_ns, essential, None, text);
    }
}

/// Where in a blob the block is, `offset` sectors into an extent.
fn place(unit: u16, unit_offset_sectors: u16, offset: u32) -> String {
    let byte = (u32::from(unit_offset_sectors) + offset) * SECTOR_BYTES;
    format!("byte {byte} of unit {unit}")
}

/// Sectors near `location`, by the numbers of their blocks.
fn blocks(location: &BlockLocation, sectors: &Range<u32>) -> String {
    let number = |sector: u32| {
        let [block, own] = [sector, location.sector].map(|one| u64::from(one / location.sectors));
        (location.block + block).saturating_sub(own)
    };
    match (number(sectors.start), number(sectors.end - 1)) {
        (first, last) if first == last => format!("block {first}"),
        (first, last) => format!("blocks {first} to {last}"),
    }
}
