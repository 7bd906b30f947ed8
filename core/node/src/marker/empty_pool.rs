//! Decides whether a new store may be created in a pool that has none. Pure.
//!
//! Invariants: nothing is created where a mount is known to be missing, nor in a first pool that
//! could only go on by founding a second cluster; a pool that held a store is never replaced
//! without a warning. A replaced disk, mounted where the old one was, is accepted.
//! Does not: notice a missing mount of the data directory itself, which takes the marker with it.

use std::path::Path;

use super::{MARKER_FILE, Marker};

/// Where an empty pool is now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    /// Behind a symbolic link to something that does not exist.
    DanglingLink,
    /// On the file system with this mount point, if that is known.
    Mount(Option<String>),
}

/// A pool without a store.
#[derive(Debug, Clone)]
pub(crate) struct EmptyPool<'a> {
    pub(crate) directory: &'a str,
    pub(crate) place: Place,
    /// Whether it is the pool that says who the node is.
    pub(crate) is_first: bool,
    /// Whether the node has a seed other than itself, through which it could rejoin.
    pub(crate) has_other_seeds: bool,
    /// Beside an empty first pool, in a data directory without a marker: another pool that holds a store.
    pub(crate) used_sibling: Option<&'a str>,
}

/// What to do with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is new: create a store.
    Create,
    /// It had a store: log this and create another.
    Replace(String),
    /// Write nothing to it; why, and what the operator can do.
    Refuse(String),
}

impl EmptyPool<'_> {
    pub(crate) fn judge(&self, marker: Option<&Marker>) -> Verdict {
        let pool = self.directory;
        let again = match self.is_first {
            true => "start the node again",
            false => "run `hedgerow pool add`",
        };
        let Place::Mount(now) = &self.place else {
            return Verdict::Refuse(format!(
                "pool {pool} is missing: its symbolic link leads nowhere. Mount its file system, \
                 or create the link's target if the disk is new, and {again}"
            ));
        };
        let mark = marker.and_then(|marker| marker.pools.get(pool));
        let before = mark.and_then(|mark| mark.mount_point.as_deref());
        if let (Some(before), Some(now)) = (before, now)
            && before != now
            && Path::new(before).starts_with(now)
        {
            return Verdict::Refuse(format!(
                "pool {pool} is empty, and {before:?}, which held it, is not mounted. Mount it (or \
                 its replacement) and {again}. If the pool is meant to be on {now:?} \
                 from now on, set its mount_point to null in {MARKER_FILE} in the data directory"
            ));
        }
        if let Some(sibling) = self.used_sibling {
            return Verdict::Refuse(format!(
                "pool {pool} is empty or missing, but pool {sibling} holds a store of this node. \
                 Mount the file system of {pool} and start the node again. If its disk was \
                 replaced, create an empty {MARKER_FILE} in the data directory: the node then \
                 joins as a new one, with the data of its other pools"
            ));
        }
        match marker {
            // A takeover is creating it.
            Some(marker) if mark.is_none() && marker.first_pool.as_deref() == Some(pool) => {
                Verdict::Create
            }
            Some(marker) if self.is_first && !self.has_other_seeds => {
                Verdict::Refuse(will_not_found(pool, marker))
            }
            Some(marker) if self.is_first || mark.is_some() => Verdict::Replace(format!(
                "pool {pool} is empty, but held a store of {}: taking it for a replaced disk and \
                 creating a new store. If its file system is only not mounted, stop the node, \
                 empty the directory and mount it",
                marker.cluster_name()
            )),
            _ => Verdict::Create,
        }
    }
}

/// Why a node that has lost its first pool, `pool`, and is its own only seed does not start.
fn will_not_found(pool: &str, marker: &Marker) -> String {
    format!(
        "pool {pool} is empty or missing, but this data directory has been in {}, so it will not \
         found a new one. If the pool is not mounted, mount it and start the node again. If its \
         device was replaced, rejoin: with TLS run `hedgerow cluster join` with a token from \
         another node; without, list running nodes in `seeds`. Only if the whole cluster is given \
         up, with all its data, remove {MARKER_FILE} from the data directory",
        marker.cluster_name()
    )
}

/// What a node without a cluster waits for, whose data directory has been in one or has joined one.
pub(crate) fn waits_for_member(marker: &Marker) -> String {
    format!(
        "waiting for a seed that is a member of {0}. This node has joined {0} before, so it will \
         not found a new one: start a seed that has its data, or list running nodes in `seeds`. If \
         its first pool is only not mounted, stop the node and mount it",
        marker.cluster_name()
    )
}
