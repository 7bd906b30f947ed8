//! [`Dump`]: all rows of a group as of one log entry, for a backup of the metadata.
//!
//! Invariant: a large state is copied to temporary files at once, so that a slow reader does not keep
//! the state's file from reusing its pages.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::GroupId;
use hedgerow_protocol::{LogPosition, MetadataRows, decode, encode};

use crate::log::spool::{Piece, Spool};
use crate::raft::host::HostState;
use crate::raft_types::{LogId, SpooledPairs, term_of};
use crate::state::{StateError, View};
use crate::store::state_store::StateStore;

/// A page ends with the row that brings it to so many bytes. With the longest row it still fits an
/// operator's request.
const PAGE_BYTES: usize = 128 << 10;
/// Rows that are read at once: at their longest, 3 MiB.
const SCAN_ROWS: usize = 32;
/// Pages that stay in memory.
const MEMORY_PAGES: usize = 16;

pub(super) fn position_of(log_id: &LogId) -> LogPosition {
    LogPosition {
        term: term_of(log_id),
        index: log_id.index,
    }
}

/// One page of rows, from the key `from` on.
pub(crate) fn page(view: &dyn View, from: &[u8]) -> Result<MetadataRows, StateError> {
    let (mut page, mut from, mut bytes) = (MetadataRows::default(), from.to_vec(), 0);
    loop {
        let rows = view.scan(&from, &[u8::MAX], SCAN_ROWS)?;
        page.is_last = rows.is_empty();
        for (key, value) in rows {
            if bytes >= PAGE_BYTES {
                return Ok(page);
            }
            // With room for the two lengths.
            bytes += key.len() + value.len() + 8;
            from = [&key[..], &[0]].concat();
            page.rows.push((key.into(), value.into()));
        }
        if page.is_last {
            return Ok(page);
        }
    }
}

/// The first key of the page after `page`; `None` after the last.
pub(crate) fn next_key(page: &MetadataRows) -> Option<Vec<u8>> {
    let last = page.rows.last().filter(|_| !page.is_last);
    last.map(|(key, _)| [&key[..], &[0]].concat())
}

enum Page {
    Kept(Vec<(Bytes, Bytes)>),
    Spooled(Piece),
}

/// The rows of a group, in pages.
pub struct Dump {
    position: LogPosition,
    pages: Vec<Page>,
}

impl Dump {
    pub(crate) async fn take(
        host: Arc<HostState>,
        group: GroupId,
        ticket: u64,
    ) -> Result<Self, String> {
        let text = |error: StateError| error.to_string();
        let replica = host.running(group).ok_or("no replica runs here")?;
        let view = Arc::new(
            replica
                .state
                .blocking(StateStore::view)
                .await
                .map_err(text)?,
        );
        let mut dump = Self {
            position: position_of(&view.applied.log_id.ok_or("the replica is empty")?),
            pages: Vec::new(),
        };
        let mut spool = Spool::new(&host.env, &host.directory, &format!("dump-{ticket:x}"));
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let view = Arc::clone(&view);
            let read = (host.env).blocking("pages-dump", move || page(&view.reading, &from));
            let page = read.await.map_err(text)?;
            next = next_key(&page);
            dump.pages.push(if dump.pages.len() < MEMORY_PAGES {
                Page::Kept(page.rows)
            } else {
                let piece = spool.append(encode(&SpooledPairs(page.rows))).await;
                Page::Spooled(piece.map_err(|error| error.to_string())?)
            });
        }
        Ok(dump)
    }

    /// The last entry that it reflects.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// The page `number`.
    ///
    /// # Errors
    /// There is no such page, or it cannot be read.
    pub async fn page(&self, number: u64) -> Result<MetadataRows, String> {
        let at = usize::try_from(number).unwrap_or(usize::MAX);
        let rows = match self.pages.get(at).ok_or("the dump has no such page")? {
            Page::Kept(rows) => rows.clone(),
            Page::Spooled(piece) => {
                let bytes = piece.read().await.map_err(|error| error.to_string())?;
                let pairs = decode::<SpooledPairs>(&bytes);
                pairs.map_err(|error| error.to_string())?.0
            }
        };
        let is_last = at + 1 == self.pages.len();
        Ok(MetadataRows { rows, is_last })
    }
}
