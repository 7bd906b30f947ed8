//! The model admits what a file system may do, and nothing else.

use super::*;

fn write(offset: u64, data: &'static str) -> Write {
    let data = Bytes::from_static(data.as_bytes());
    Write { offset, data }
}

fn file(writes: &[Write]) -> File {
    let mut file = File::new(FileKind::Regular, 0o644);
    writes.iter().for_each(|one| file.write(one));
    file
}

fn tree(paths: &[&str]) -> Tree {
    let mut tree = Tree::default();
    paths.iter().for_each(|path| tree.create(path, file(&[])));
    tree
}

#[test]
fn a_loose_write_may_show_in_part_but_nothing_else_may() {
    assert_eq!(zeros(&WINDOWS[LARGE_WINDOW]).len(), ZEROS.len());
    let mut model = file(&[write(0, "old")]);
    model.loose.push(write(1, "NEW"));
    for (found, is_possible) in [("old", true), ("olEW", true), ("oN", false), ("Nld", false)] {
        let judged = model.admits(&file(&[write(0, found)]));
        assert_eq!(judged.is_ok(), is_possible, "{found}: {judged:?}");
    }
}

#[test]
fn what_was_cut_off_does_not_come_back() {
    let whole = file(&[write(1 << 40, "far")]);
    let mut model = whole.clone();
    model.resize(5);
    model.resize(whole.size);
    let wrong = model.admits(&whole).unwrap_err();
    assert_eq!(wrong, "byte 1099511627776 reads 0x66, but should be 0x00");
}

#[test]
fn a_rename_moves_a_subtree_and_a_link_is_no_copy() {
    let mut model = tree(&["/a", "/a/b", "/ab"]);
    model.rename("/a", "/c");
    assert_eq!(model.admits(&tree(&["/ab", "/c", "/c/b"])), Ok(()));
    model.link("/ab", "/d");
    assert!(model.admits(&tree(&["/ab", "/c", "/c/b", "/d"])).is_err());
}

#[test]
fn a_snapshot_has_one_state_of_its_time_and_keeps_it() {
    let mut history = History::of(vec![tree(&["/old"])]);
    history.settle(tree(&["/acknowledged"]));
    let mark = history.mark();
    history.begin(tree(&["/in flight"]));
    let mut snapshot = history.since(mark);
    history.settle(tree(&["/later"]));
    for path in ["/old", "/later"] {
        assert!(snapshot.observe(tree(&[path])).is_err(), "{path}");
    }
    assert_eq!(snapshot.observe(tree(&["/in flight"])), Ok(()));
    assert!(snapshot.observe(tree(&["/acknowledged"])).is_err());
}
