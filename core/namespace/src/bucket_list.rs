//! Listing a tenant's buckets, page by page.
//!
//! Invariant: it fetches little more than it returns, however many buckets there are.

use hedgerow_env::{Expansion, TenantId};
use hedgerow_protocol::{BUCKET_PAGE_MAX, BucketEntry, ObjectError};

use crate::ObjectStore;

/// About what a listed bucket takes, with its part of the response.
const ENTRY_BYTES: usize = 2 << 10;

/// Which buckets a listing has.
#[derive(Debug, Clone, Copy, Default)]
pub struct BucketRange<'a> {
    /// Only names that begin with this.
    pub prefix: &'a str,
    /// Only names after this.
    pub after: &'a str,
    /// At most so many; `None` for all.
    pub limit: Option<usize>,
}

/// The last name before all that begin with `prefix`. Buckets' names are ASCII.
fn before(prefix: &str) -> String {
    let mut name = prefix.to_owned();
    if let Some(last) = name.pop().and_then(|it| u8::try_from(it).ok()) {
        name.extend([char::from(last.saturating_sub(1)), '\x7f']);
    }
    name
}

impl ObjectStore {
    /// The buckets of `tenant` in `range` that are `visible`, by name. `memory` pays for them.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn buckets(
        &self,
        tenant: TenantId,
        range: BucketRange<'_>,
        visible: impl Fn(&str) -> bool,
        memory: &mut Expansion,
    ) -> Result<Vec<BucketEntry>, ObjectError> {
        let (limit, mut found) = (range.limit.unwrap_or(usize::MAX), Vec::new());
        let mut after = before(range.prefix).max(range.after.to_owned());
        // A prefix usually has few. Pages grow, so that hidden buckets take few requests.
        let first = if range.prefix.is_empty() {
            limit
        } else {
            limit.min(16)
        };
        let mut page = u32::try_from(first)
            .unwrap_or(u32::MAX)
            .clamp(1, BUCKET_PAGE_MAX);
        loop {
            let (buckets, has_more) = self.service().bucket_page(tenant, (&after, page)).await?;
            for bucket in buckets {
                after.clone_from(&bucket.disk.record.name);
                let has_prefix = after.starts_with(range.prefix);
                if found.len() == limit || !has_prefix && *after > *range.prefix {
                    return Ok(found);
                }
                if has_prefix && visible(&after) {
                    memory.add(ENTRY_BYTES)?;
                    found.push(bucket);
                }
            }
            if !has_more || found.len() == limit {
                return Ok(found);
            }
            page = (4 * page).min(BUCKET_PAGE_MAX);
        }
    }
}
