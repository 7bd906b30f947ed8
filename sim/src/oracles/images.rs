//! [`Images`]: what disks, their snapshots and their clones may contain. Pure.
//!
//! A disk is a list of changes, each with the time from its request to its answer. A change can be
//! read from its beginning until a change that began after its end has ended; one whose outcome is
//! unknown can be read for ever. An *image* is a disk at one instant, which is not known exactly:
//! every block that is read from it narrows that instant, and the images of a consistency group
//! share it. A clone begins with an image, and a revert is a change to one.
//!
//! Invariant: a change is recorded before it is requested, so an answer is judged when it arrives.
//! Does not: order two reads of a live disk; `linearizability` does that for the first disk.

use std::collections::BTreeMap;
use std::ops::Range;

use super::ticks::Ticks;

/// A disk of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskKey(usize);

/// An image of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ImageKey(usize);

/// A change of one disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangeKey(DiskKey, usize);

/// What a change puts into its blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The bytes of the write with this tag; 0 is zeros.
    Tag(u64),
    /// The same blocks of an image.
    Image(ImageKey),
}

/// Every block of a disk.
pub(crate) const ALL_BLOCKS: Range<u64> = 0..u64::MAX;

/// Spans of the model's clock, which ticks at every event.
type Instants = Vec<Range<u64>>;

#[derive(Debug)]
struct Change {
    blocks: Range<u64>,
    content: Content,
    began: u64,
    ended: Option<u64>,
}

impl Change {
    fn in_words(&self, ticks: &Ticks) -> String {
        let what = match self.content {
            Content::Tag(tag) => data_in_words(tag),
            Content::Image(ImageKey(number)) => format!("the contents of snapshot {number}"),
        };
        let began = ticks.time(self.began);
        match self.ended {
            Some(0) => format!("{what}, from the beginning"),
            Some(end) => format!(
                "{what} (begun at {began}, acknowledged at {})",
                ticks.time(end)
            ),
            None => format!("{what} (begun at {began}, outcome unknown)"),
        }
    }
}

fn data_in_words(tag: u64) -> String {
    match tag {
        0 => "zeros or absent".to_owned(),
        tag => format!("write {tag}"),
    }
}

#[derive(Debug)]
struct Image {
    disk: DiskKey,
    /// An index into [`Images::cuts`].
    cut: usize,
    known: BTreeMap<u64, u64>,
}

/// The model.
#[derive(Debug, Default)]
pub(crate) struct Images {
    pub(crate) ticks: Ticks,
    disks: Vec<Vec<Change>>,
    images: Vec<Image>,
    /// When each group of images may have been taken.
    cuts: Vec<Instants>,
}

impl Images {
    /// A time after all events so far.
    pub(crate) fn tick(&mut self) -> u64 {
        self.ticks.next()
    }

    /// A disk that has had `content` from the beginning.
    pub(crate) fn add_disk(&mut self, content: Content) -> DiskKey {
        self.disks.push(vec![Change {
            blocks: ALL_BLOCKS,
            content,
            began: 0,
            ended: Some(0),
        }]);
        DiskKey(self.disks.len() - 1)
    }

    /// Records a change that is about to be requested.
    pub(crate) fn begin(
        &mut self,
        disk: DiskKey,
        blocks: Range<u64>,
        content: Content,
    ) -> ChangeKey {
        let began = self.tick();
        let changes = &mut self.disks[disk.0];
        changes.push(Change {
            blocks,
            content,
            began,
            ended: None,
        });
        ChangeKey(disk, changes.len() - 1)
    }

    /// The change was acknowledged.
    pub(crate) fn acknowledge(&mut self, ChangeKey(disk, number): ChangeKey) {
        self.disks[disk.0][number].ended = Some(self.tick());
    }

    /// The change certainly had no effect.
    pub(crate) fn withdraw(&mut self, ChangeKey(disk, number): ChangeKey) {
        self.disks[disk.0][number].blocks = 0..0;
    }

    /// Images of `disks` that were all taken at one instant between `asked` and now.
    pub(crate) fn add_images(&mut self, disks: &[DiskKey], asked: u64) -> Vec<ImageKey> {
        let (taken, cut) = (asked..self.tick(), self.cuts.len());
        self.cuts.push(vec![taken]);
        let add = |disk: &DiskKey| {
            let (disk, known) = (*disk, BTreeMap::new());
            self.images.push(Image { disk, cut, known });
            ImageKey(self.images.len() - 1)
        };
        disks.iter().map(add).collect()
    }

    /// Judges a block that a read, which began at `asked` and ends now, found on a live disk.
    pub(crate) fn read_disk(
        &mut self,
        disk: DiskKey,
        asked: u64,
        (block, tag): (u64, u64),
    ) -> Result<(), String> {
        let during = asked..self.tick();
        self.explain(disk, &[during], block, tag).map(drop)
    }

    /// Judges a block that was found in an image.
    pub(crate) fn read_image(
        &mut self,
        key: ImageKey,
        (block, tag): (u64, u64),
    ) -> Result<(), String> {
        let Image { disk, cut, known } = &self.images[key.0];
        match known.get(&block) {
            Some(before) if *before == tag => return Ok(()),
            Some(before) => {
                let [before, now] = [*before, tag].map(data_in_words);
                return Err(format!(
                    "a snapshot changed: block {block} first read as {before}, and now as {now}"
                ));
            }
            None => {}
        }
        let (disk, cut) = (*disk, *cut);
        self.cuts[cut] = self.explain(disk, &self.cuts[cut].clone(), block, tag)?;
        self.images[key.0].known.insert(block, tag);
        Ok(())
    }

    /// Those of `during` at which the block may have had `tag`. Where only an image explains the
    /// tag, that counts as a read of the image.
    fn explain(
        &mut self,
        disk: DiskKey,
        during: &[Range<u64>],
        block: u64,
        tag: u64,
    ) -> Result<Instants, String> {
        let sources = self.sources(disk, during, block, tag);
        match sources[..] {
            [] => return Err(self.describe(disk, during, block, tag)),
            [(Content::Image(image), _)] => self.read_image(image, (block, tag))?,
            _ => {}
        }
        Ok(joined(
            sources.into_iter().flat_map(|(_, when)| when).collect(),
        ))
    }

    /// The changes that may have put `tag` into the block, and when they could be read.
    fn sources(
        &self,
        disk: DiskKey,
        during: &[Range<u64>],
        block: u64,
        tag: u64,
    ) -> Vec<(Content, Instants)> {
        let source = |change: &Change| {
            if matches!(change.content, Content::Tag(other) if other != tag) {
                return None;
            }
            // First, so that the recursion only goes back in time.
            let when = self.visible(disk, block, change, during)?;
            let fits = match change.content {
                Content::Tag(_) => true,
                Content::Image(image) => self.may_hold(image, block, tag),
            };
            fits.then_some((change.content, when))
        };
        self.changes(disk, block).filter_map(source).collect()
    }

    fn may_hold(&self, key: ImageKey, block: u64, tag: u64) -> bool {
        let Image { disk, cut, known } = &self.images[key.0];
        match known.get(&block) {
            Some(known) => *known == tag,
            None => !self.sources(*disk, &self.cuts[*cut], block, tag).is_empty(),
        }
    }

    fn changes(&self, disk: DiskKey, block: u64) -> impl Iterator<Item = &Change> {
        (self.disks[disk.0].iter()).filter(move |change| change.blocks.contains(&block))
    }

    /// Those of `during` at which `change` can be read, if any.
    fn visible(
        &self,
        disk: DiskKey,
        block: u64,
        change: &Change,
        during: &[Range<u64>],
    ) -> Option<Instants> {
        let follows = |other: &&Change| change.ended.is_some_and(|ended| other.began > ended);
        let later = self.changes(disk, block).filter(follows);
        let until = later.filter_map(|other| other.ended).min();
        let cut = |span: &Range<u64>| {
            span.start.max(change.began)..span.end.min(until.unwrap_or(u64::MAX))
        };
        let when: Instants = (during.iter().map(cut).filter(|span| !span.is_empty())).collect();
        (!when.is_empty()).then_some(when)
    }

    fn describe(&self, disk: DiskKey, during: &[Range<u64>], block: u64, tag: u64) -> String {
        let changes = || self.changes(disk, block);
        let is_visible = |change: &&Change| self.visible(disk, block, change, during).is_some();
        let possible = changes()
            .filter(is_visible)
            .map(|change| format!("\n  it may hold {}", change.in_words(&self.ticks)));
        let possible: String = possible.collect();
        let writer = changes().find(|change| tag != 0 && change.content == Content::Tag(tag));
        let found = match writer {
            Some(change) => change.in_words(&self.ticks),
            None if tag == 0 => "zeros or absent".to_owned(),
            None => format!("data that was never written there (tag {tag})"),
        };
        let from = self.ticks.time(during.first().map_or(0, |span| span.start));
        let until = self.ticks.time(during.last().map_or(0, |span| span.end));
        format!(
            "block {block} reads as {found}, which it cannot hold between {from} and {until}{possible}"
        )
    }
}

/// The same instants, without overlaps.
pub(super) fn joined(mut spans: Instants) -> Instants {
    spans.sort_by_key(|span| span.start);
    spans.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(model: &mut Images, disk: DiskKey, block: u64, tag: u64) {
        let change = model.begin(disk, block..block + 1, Content::Tag(tag));
        model.acknowledge(change);
    }

    fn snapshot(model: &mut Images, disk: DiskKey) -> ImageKey {
        let asked = model.tick();
        model.add_images(&[disk], asked)[0]
    }

    fn reads(model: &mut Images, disk: DiskKey, found: (u64, u64)) -> bool {
        let asked = model.tick();
        model.read_disk(disk, asked, found).is_ok()
    }

    #[test]
    fn a_snapshot_has_earlier_writes_and_no_later_ones() {
        let mut model = Images::default();
        let disk = model.add_disk(Content::Tag(0));
        write(&mut model, disk, 0, 1);
        let image = snapshot(&mut model, disk);
        write(&mut model, disk, 0, 2);
        model.read_image(image, (0, 0)).unwrap_err();
        model.read_image(image, (0, 2)).unwrap_err();
        model.read_image(image, (0, 1)).unwrap();
    }

    #[test]
    fn a_write_of_unknown_outcome_is_in_a_snapshot_always_or_never() {
        for (first, second) in [(0, 1), (1, 0)] {
            let mut model = Images::default();
            let disk = model.add_disk(Content::Tag(0));
            model.begin(disk, 0..1, Content::Tag(1));
            let refused = model.begin(disk, 0..1, Content::Tag(2));
            model.withdraw(refused);
            let image = snapshot(&mut model, disk);
            model.read_image(image, (0, 2)).unwrap_err();
            model.read_image(image, (0, first)).unwrap();
            model.read_image(image, (0, second)).unwrap_err();
        }
    }

    #[test]
    fn a_group_has_no_write_without_those_that_it_depends_on() {
        let is_cut = |first, second| {
            let mut model = Images::default();
            let disks = [0, 1].map(|_| model.add_disk(Content::Tag(0)));
            let asked = model.tick();
            write(&mut model, disks[0], 0, 1);
            write(&mut model, disks[1], 0, 2);
            let images = model.add_images(&disks, asked);
            model.read_image(images[0], (0, first)).is_ok()
                && model.read_image(images[1], (0, second)).is_ok()
        };
        assert!(is_cut(0, 0) && is_cut(1, 0) && is_cut(1, 2));
        assert!(!is_cut(0, 2));
    }

    #[test]
    fn a_clone_is_its_snapshot_and_its_own_writes() {
        let mut model = Images::default();
        let parent = model.add_disk(Content::Tag(0));
        write(&mut model, parent, 0, 1);
        model.begin(parent, 1..2, Content::Tag(2));
        let image = snapshot(&mut model, parent);
        let clone = model.add_disk(Content::Image(image));
        write(&mut model, parent, 0, 3);
        assert!(reads(&mut model, clone, (0, 1)) && !reads(&mut model, clone, (0, 3)));
        write(&mut model, clone, 0, 0);
        assert!(reads(&mut model, clone, (0, 0)) && !reads(&mut model, clone, (0, 1)));
        assert!(reads(&mut model, clone, (1, 2)));
        model.read_image(image, (1, 0)).unwrap_err();
    }

    #[test]
    fn a_revert_restores_a_snapshot_and_keeps_later_ones() {
        let mut model = Images::default();
        let disk = model.add_disk(Content::Tag(0));
        write(&mut model, disk, 0, 1);
        let earlier = snapshot(&mut model, disk);
        write(&mut model, disk, 0, 2);
        let later = snapshot(&mut model, disk);
        let revert = model.begin(disk, ALL_BLOCKS, Content::Image(earlier));
        model.acknowledge(revert);
        assert!(reads(&mut model, disk, (0, 1)) && !reads(&mut model, disk, (0, 2)));
        model.read_image(later, (0, 1)).unwrap_err();
        model.read_image(later, (0, 2)).unwrap();
    }
}
