//! Compares what the shards answer with the model's copies.

use std::collections::BTreeMap;

use hedgerow_env::WriterId;
use hedgerow_pages::shard::inspect;
use hedgerow_protocol::{HistoryAnswer, HistoryQuery, LayerView, MapTarget};

use super::model::{CELLS, Contents, Data, Disk, EDGES, Family};

/// Look-ups by first and last edge. They leave out the cell that is too long for one.
const LOOKUPS: [(usize, usize); 3] = [(0, 6), (6, 13), (14, CELLS)];

/// The snapshots of a disk, oldest first, and then the disk itself unless it is deleted.
fn views_of(disk: &Disk) -> Vec<(Option<WriterId>, &Contents)> {
    let snapshots = disk.snapshots.iter();
    let snapshots = snapshots.map(|(watermark, one)| (Some(*watermark), &one.contents));
    let live = (!disk.is_deleted).then_some((None, &disk.contents));
    snapshots.chain(live).collect()
}

fn blocks_of(cell: usize) -> u64 {
    u64::from(EDGES[cell + 1] - EDGES[cell])
}

/// What holds after every operation.
pub(crate) fn views(family: &Family) {
    for state in &family.shards.states {
        assert_eq!(inspect::audit(state), Ok(Vec::new()));
    }
    for (id, disk) in &family.disks {
        for (watermark, contents) in views_of(disk) {
            let chain = family.chain(*id, watermark);
            for (at, cells) in contents.iter().enumerate() {
                for (first, end) in LOOKUPS {
                    let found = read(family, &chain, at, (first, end));
                    assert_eq!(found, cells[first..end], "{chain:?} from cell {first}");
                }
            }
        }
    }
}

fn read(
    family: &Family,
    chain: &[LayerView],
    at: usize,
    (first, end): (usize, usize),
) -> Vec<Option<Data>> {
    let query = HistoryQuery::Lookup {
        container: family.shards.container(chain[0].disk.0, at),
        chain: chain.to_vec(),
        first_block: EDGES[first],
        blocks: EDGES[end] - EDGES[first],
    };
    let HistoryAnswer::View { view, .. } = family.shards.ask(&query) else {
        panic!("expected a view");
    };
    let mut cells = Vec::new();
    for extent in view.extents {
        assert_eq!(extent.first_block, EDGES[first + cells.len()]);
        let blocks = extent.first_block..extent.first_block + extent.blocks;
        let edges = EDGES.iter().filter(|edge| blocks.contains(edge));
        cells.extend(edges.map(|edge| match extent.target {
            MapTarget::Hole => None,
            MapTarget::Data {
                blob,
                unit_offset_blocks,
                digest,
                ..
            } => Some(Data {
                disk: blob.container.disk.0,
                digest: digest.0,
                offset: u32::from(unit_offset_blocks) + edge - blocks.start,
            }),
        }));
        assert_eq!(blocks.end, EDGES[first + cells.len()]);
    }
    cells
}

/// What holds when no prune is pending.
pub(crate) fn at_rest(family: &Family) {
    for state in &family.shards.states {
        for row in inspect::history(state).expect("memory") {
            let mut watermarks = family.disks[&row.layer.0].snapshots.keys();
            let is_seen = watermarks.any(|at| row.writer < *at && *at <= row.overwriter);
            assert!(is_seen, "no snapshot sees {row:?}");
        }
    }
    for (id, disk) in &family.disks {
        let views = views_of(disk);
        for at in 0..2 {
            space(family, *id, at);
            for (position, new) in views.iter().enumerate() {
                diff(family, (*id, at), None, *new);
                for old in &views[..position] {
                    diff(family, (*id, at), Some(*old), *new);
                }
            }
        }
    }
}

/// Nothing is written twice or relocated here, so a diff has exactly the cells that differ.
fn diff(
    family: &Family,
    (disk, at): (u64, usize),
    old: Option<(Option<WriterId>, &Contents)>,
    (watermark, new): (Option<WriterId>, &Contents),
) {
    let answer = family.shards.ask(&HistoryQuery::Diff {
        container: family.shards.container(disk, at),
        base: old.map_or(Vec::new(), |old| family.chain(disk, old.0)),
        chain: family.chain(disk, watermark),
        first_block: 0,
        end_block: u32::MAX,
    });
    let HistoryAnswer::Diff {
        changed,
        next: None,
        ..
    } = answer
    else {
        panic!("{answer:?}");
    };
    let mut expected: Vec<(u32, u32, bool)> = Vec::new();
    for (cell, data) in new[at].iter().enumerate() {
        if *data == old.and_then(|old| old.1[at][cell]) {
            continue;
        }
        match expected.last_mut() {
            Some(last) if (last.1, last.2) == (EDGES[cell], data.is_none()) => {
                last.1 = EDGES[cell + 1];
            }
            _ => expected.push((EDGES[cell], EDGES[cell + 1], data.is_none())),
        }
    }
    let found = changed.iter();
    let found = found.map(|one| (one.first_block, one.first_block + one.blocks, one.is_zero));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

/// The disk's own blocks count once, from the first view that has them to the last.
fn space(family: &Family, id: u64, at: usize) {
    let disk = &family.disks[&id];
    let views = views_of(disk);
    let mut spans = BTreeMap::<(usize, Data), (usize, usize)>::new();
    let mut inherited = 0;
    for (position, (watermark, contents)) in views.iter().enumerate() {
        for (cell, data) in contents[at].iter().enumerate() {
            match data {
                Some(data) if data.disk == id => {
                    spans.entry((cell, *data)).or_insert((position, 0)).1 = position;
                }
                Some(_) if watermark.is_none() => inherited += blocks_of(cell),
                _ => {}
            }
        }
    }
    let mut expected = BTreeMap::<(usize, usize), u64>::new();
    for ((cell, _), span) in spans {
        *expected.entry(span).or_default() += blocks_of(cell);
    }
    let answer = family.shards.ask(&HistoryQuery::Space {
        container: family.shards.container(id, at),
        chain: family.chain(id, None),
        first_block: 0,
    });
    let HistoryAnswer::Space {
        lifetimes,
        inherited_blocks,
        next: None,
    } = answer
    else {
        panic!("{answer:?}");
    };
    let mut found = BTreeMap::<(usize, usize), u64>::new();
    for lifetime in lifetimes {
        let up_to = |writer| views.partition_point(|view| view.0.is_some_and(|at| at <= writer));
        let end = lifetime.overwritten.map_or(views.len(), up_to);
        *found.entry((up_to(lifetime.written), end - 1)).or_default() += lifetime.blocks;
    }
    assert_eq!(found, expected);
    assert!(disk.is_deleted || inherited_blocks == inherited);
}
