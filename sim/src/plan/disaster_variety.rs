//! [`Variety`]: the policies and write sizes of a disaster's disks, and what else its users have.
//!
//! Invariant: a cell is a whole number of blocks, so no write has to read a block that may be lost.

use hedgerow_admin::PolicyFields;
use hedgerow_env::{Random, Scheme};
use hedgerow_protocol::Encryption;
use serde::{Deserialize, Serialize};

use super::form::Form;

/// Block size and cell size. Eight cells of 20 KiB are several units; those of 1,536 bytes share grains.
const SMALL: [(u32, u32); 6] = [
    (512, 1536),
    (512, 4096),
    (512, 20 << 10),
    (4096, 4096),
    (4096, 20 << 10),
    (65_536, 64 << 10),
];
/// Cells that end within a unit, runs of exactly one blob, and runs of two blobs.
const LARGE: [(u32, u32); 4] = [
    (512, (68 << 10) + 512),
    (4096, 128 << 10),
    (65_536, 128 << 10),
    (4096, 160 << 10),
];
/// Files of one, two and three chunks.
const FILES: [(u32, u32); 3] = [(4096, 4096), (4096, 68 << 10), (4096, 132 << 10)];
/// A file is written and read in one call.
const CELL_BYTES_MAX: u32 = 1 << 20;

/// How one disk or share is stored and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Layout {
    pub(crate) form: Form,
    pub(crate) block_size: u32,
    /// A write to a disk has one to eight cells. A file has one.
    pub(crate) cell_bytes: u32,
}

impl Layout {
    fn draw(sizes: &[(u32, u32)], random: &mut Random) -> Self {
        let (block_size, cell_bytes) = sizes[random.index(sizes.len())];
        Self {
            form: Form::draw(random),
            block_size,
            cell_bytes,
        }
    }

    fn is_valid(self, nodes: u16) -> bool {
        [512, 4096, 65_536].contains(&self.block_size)
            && (1..=CELL_BYTES_MAX).contains(&self.cell_bytes)
            && self.cell_bytes.is_multiple_of(self.block_size)
            && self.form.fits(nodes)
    }

    pub(crate) fn policy(self) -> PolicyFields {
        let mut policy = self.form.policy();
        policy.block_size = Some(self.block_size);
        policy
    }
}

/// The layouts are named after their disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Variety {
    pub(crate) plain: Layout,
    pub(crate) single: Layout,
    /// Of two disks that share data.
    pub(crate) shared: Layout,
    pub(crate) secret: Layout,
    pub(crate) large: Layout,
    pub(crate) coded: Option<Layout>,
    pub(crate) share: Layout,
    pub(crate) bucket: Form,
    /// Whether the disk `secret` is clustered.
    pub(crate) is_clustered: bool,
    /// Whether a victim holds a disk, and writes to it until the disaster.
    pub(crate) has_busy_disk: bool,
}

impl Variety {
    pub(crate) fn draw(nodes: u16, random: &mut Random) -> Self {
        let [plain, single, mut shared, mut secret, mut coded] =
            [(); 5].map(|()| Layout::draw(&SMALL, random));
        shared.form.is_deduplicated = true;
        secret.form.cipher.get_or_insert(Encryption::Aes256Gcm);
        coded.form.scheme = Some(match nodes > 3 && random.chance(1, 2) {
            true => Scheme::TwoPlusTwo,
            false => Scheme::TwoPlusOne,
        });
        // So that a blob has several rows of fragments.
        coded.cell_bytes = coded.cell_bytes.max(36 << 10);
        Self {
            plain,
            single,
            shared,
            secret,
            large: Layout::draw(&LARGE, random),
            coded: random.chance(1, 2).then_some(coded),
            share: Layout::draw(&FILES, random),
            bucket: Form::draw(random),
            is_clustered: random.chance(1, 3),
            has_busy_disk: random.chance(1, 2),
        }
    }

    pub(crate) fn is_valid(&self, nodes: u16) -> bool {
        let disks = [self.plain, self.single, self.shared, self.secret];
        let mut all = (disks.into_iter())
            .chain([self.large, self.share])
            .chain(self.coded);
        all.all(|layout| layout.is_valid(nodes)) && self.bucket.fits(nodes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    use crate::plan::classes::Class;
    use crate::plan::script::Script;

    #[test]
    fn seeds_draw_every_size_with_every_service_and_their_tapes_are_valid() {
        let mut drawn = Vec::new();
        for seed in 0..200 {
            let script = Script::from(crate::run::draw_with(seed, &[Class::Recover]));
            crate::tape::check(&script).unwrap();
            drawn.push(script.plan.disaster.unwrap().variety.unwrap());
        }
        let kind = |it: Layout| (it.form.codec.is_some(), it.form.cipher.is_some());
        let large = drawn.iter().map(|it| it.large);
        let large = large.map(|it| (it.block_size, it.cell_bytes, kind(it)));
        assert_eq!(BTreeSet::from_iter(large).len(), 4 * LARGE.len());
        let coded = drawn.iter().filter_map(|it| it.coded);
        let coded = coded.map(|it| (it.form.scheme, kind(it)));
        assert_eq!(BTreeSet::from_iter(coded).len(), 8);
        let uses = drawn.iter().map(|it| (it.is_clustered, it.has_busy_disk));
        assert_eq!(BTreeSet::from_iter(uses).len(), 4);
    }

    #[test]
    fn a_tape_with_a_cell_of_half_a_block_is_refused() {
        let mut script = Script::from(crate::run::draw_with(0, &[Class::Recover]));
        let disaster = script.plan.disaster.as_mut().unwrap();
        disaster.variety.as_mut().unwrap().plain.cell_bytes = 256;
        let error = crate::tape::check(&script).unwrap_err().to_string();
        assert!(error.contains("`cell_bytes`"), "{error}");
    }
}
