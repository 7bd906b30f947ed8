//! [`Heads`]: the locks of the keys in use, and a cache of keys' newest versions.
//!
//! Invariants: a key has no entry while a change of it is in doubt; what a look-up returns is cached
//! only if no change of the key began or ended meanwhile.
//! Does not: know whether the lease holds, which a user of an entry must check afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_protocol::{Digest, ObjectError, digest};
use tokio::sync::Mutex;

use super::shared::Shared;
use crate::format::records::{Newest, Version, read};

/// The cache has two generations of this many bytes: some 30,000 ordinary keys in all.
const GENERATION_BYTES: usize = 8 << 20;
/// What an entry costs beside its key and its row.
const ENTRY_BYTES: usize = 400;

/// What a key's `Current` and `Deleted` rows say. At most one of them exists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) newest: Option<Newest>,
    /// Of the row's value, for the condition of the next change.
    pub(super) digest: Option<Digest>,
    value_bytes: usize,
}

impl Head {
    pub(super) fn new(newest: Newest, value: &[u8]) -> Self {
        Self {
            newest: Some(newest),
            digest: Some(digest(value)),
            value_bytes: value.len(),
        }
    }

    pub(super) fn decode(value: Option<&[u8]>) -> Result<Self, ObjectError> {
        match value {
            Some(value) => Ok(Self::new(read(value)?, value)),
            None => Ok(Self::default()),
        }
    }

    pub(super) fn version(&self) -> Option<&Version> {
        self.newest.as_ref().map(|newest| &newest.version)
    }
}

#[derive(Default)]
struct InUse {
    users: usize,
    /// Rises when a change begins and when it ends, so it is odd while one is in doubt.
    changes: u64,
    lock: Arc<Mutex<()>>,
}

#[derive(Default)]
pub(super) struct Heads {
    in_use: BTreeMap<String, InUse>,
    young: BTreeMap<String, Arc<Head>>,
    young_bytes: usize,
    old: BTreeMap<String, Arc<Head>>,
}

impl Heads {
    pub(super) fn cached(&mut self, key: &str) -> Option<Arc<Head>> {
        if let Some(head) = self.young.get(key) {
            return Some(Arc::clone(head));
        }
        let head = self.old.remove(key)?;
        self.insert(key, Arc::clone(&head));
        Some(head)
    }

    fn insert(&mut self, key: &str, head: Arc<Head>) {
        if self.young_bytes > GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += ENTRY_BYTES + key.len() + head.value_bytes;
        self.young.insert(key.into(), head);
    }

    fn in_use(&mut self, key: &str) -> &mut InUse {
        self.in_use.get_mut(key).expect("kept by its user")
    }
}

/// Follows the changes of a key until it is dropped.
pub(super) struct KeyUse<'a> {
    heads: &'a Shared<Heads>,
    pub(super) key: &'a str,
}

impl Drop for KeyUse<'_> {
    fn drop(&mut self) {
        self.heads.with(|heads| {
            let in_use = heads.in_use(self.key);
            in_use.users -= 1;
            if in_use.users == 0 {
                heads.in_use.remove(self.key);
            }
        });
    }
}

impl<'a> KeyUse<'a> {
    pub(super) fn new(heads: &'a Shared<Heads>, key: &'a str) -> Self {
        heads.with(|heads| heads.in_use.entry(key.into()).or_default().users += 1);
        Self { heads, key }
    }

    pub(super) fn lock(&self) -> Arc<Mutex<()>> {
        (self.heads).with(|heads| Arc::clone(&heads.in_use(self.key).lock))
    }

    /// The token for [`Self::fill`], taken before the look-up.
    pub(super) fn begin_fill(&self) -> u64 {
        self.heads.with(|heads| heads.in_use(self.key).changes)
    }

    pub(super) fn fill(&self, token: u64, head: &Arc<Head>) {
        self.heads.with(|heads| {
            if token.is_multiple_of(2) && heads.in_use(self.key).changes == token {
                heads.insert(self.key, Arc::clone(head));
            }
        });
    }

    pub(super) fn begin_change(&self) {
        self.heads.with(|heads| {
            heads.in_use(self.key).changes += 1;
            heads.young.remove(self.key);
            heads.old.remove(self.key);
        });
    }

    /// `head` is what the change has made of the key, if it was applied.
    pub(super) fn end_change(&self, head: Option<Head>) {
        self.heads.with(|heads| {
            heads.in_use(self.key).changes += 1;
            if let Some(head) = head {
                heads.insert(self.key, head.into());
            }
        });
    }
}
