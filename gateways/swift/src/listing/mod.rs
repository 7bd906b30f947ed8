//! Listings of an account's containers and of a container's objects, in the order of their bytes.

mod format;
mod versions;

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use hedgerow_env::Expansion;
use hedgerow_namespace::{Bucket, ObjectStore};
use hedgerow_protocol::{
    BucketEntry, LISTED_MAX, ListRange, OBJECT_KEY_BYTES_MAX, ObjectError, ObjectHead,
    VersionChoice,
};
use serde_json::{Value, json};

pub(crate) use self::format::Format;
use crate::container::policy_of;
use crate::error::{Error, Result};
use crate::object::manifest::Summary;
use crate::object::{concurrently, content_type};
use crate::request::Request;
use crate::text;

/// Entries of one listing, as in Swift.
pub(crate) const ENTRIES_MAX: usize = 10_000;
/// Names that one listing may pass over: rows are only scanned forwards, so a reverse listing
/// reads all of its range.
const SCANNED_MAX: usize = 100_000;

/// An object, a container, or a common prefix.
pub(crate) struct Entry {
    name: String,
    /// Its other fields; none for a common prefix.
    fields: Vec<(&'static str, Value)>,
}

impl Entry {
    fn prefix(name: String) -> Self {
        let fields = Vec::new();
        Self { name, fields }
    }

    fn object(head: ObjectHead) -> Self {
        let large = Summary::of(&head);
        let size = large.as_ref().map_or(head.size, |large| large.size);
        let mut fields = vec![
            ("hash", json!(head.etag)),
            ("bytes", json!(size)),
            ("content_type", json!(content_type(&head))),
            ("last_modified", json!(text::listed_time(head.modified))),
        ];
        fields.extend(large.map(|large| ("slo_etag", json!(format!("\"{}\"", large.etag)))));
        let name = head.key;
        Self { name, fields }
    }

    fn container(name: &str, entry: &BucketEntry) -> Self {
        let fields = vec![
            ("count", json!(entry.usage.objects)),
            ("bytes", json!(entry.usage.bytes)),
            (
                "last_modified",
                json!(text::listed_time(entry.shape.created)),
            ),
            ("storage_policy", json!(policy_of(entry))),
        ];
        let name = name.to_owned();
        Self { name, fields }
    }
}

/// Which names a listing has.
#[derive(Clone)]
pub(crate) struct Query {
    prefix: String,
    delimiter: String,
    /// Only names after this, and before that unless it is empty.
    after: String,
    before: String,
    limit: usize,
    is_reversed: bool,
    /// `path`: a common prefix is listed only if it is also an object, and as that.
    is_path: bool,
}

impl Query {
    pub(crate) fn of(request: &Request) -> Result<Self> {
        let get = |name| request.parameter(name).unwrap_or_default().to_owned();
        // Swift ignores a limit that is not a number.
        let limit = text::number(&get("limit")).unwrap_or(ENTRIES_MAX as u64);
        let limit = usize::try_from(limit).ok().filter(|n| *n <= ENTRIES_MAX);
        let too_many = || Error::precondition(format!("Maximum limit is {ENTRIES_MAX}"));
        let mut query = Self {
            prefix: get("prefix"),
            delimiter: get("delimiter"),
            after: get("marker"),
            before: get("end_marker"),
            limit: limit.ok_or_else(too_many)?,
            is_reversed: text::is_true(&get("reverse")),
            is_path: false,
        };
        if query.is_reversed {
            std::mem::swap(&mut query.after, &mut query.before);
        }
        if let Some(path) = request.parameter("path") {
            (query.is_path, query.delimiter) = (true, "/".into());
            query.prefix = match path {
                "" => String::new(),
                _ => format!("{}/", path.trim_end_matches('/')),
            };
        }
        let names = [&query.prefix, &query.delimiter, &query.after];
        if names.iter().any(|name| name.len() > OBJECT_KEY_BYTES_MAX) {
            return Err(Error::bad_request(format!(
                "a prefix, delimiter or marker has at most {OBJECT_KEY_BYTES_MAX} bytes"
            )));
        }
        Ok(query)
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(crate) fn containers(
        &self,
        all: &BTreeMap<String, BucketEntry>,
        (format, store): (Format, &ObjectStore),
    ) -> Result<Items> {
        let mut page = Page::new(self, (format, "account"), store);
        let mut last = self.after.as_str();
        for (name, bucket) in all {
            let Some(rest) = name.strip_prefix(&self.prefix) else {
                continue;
            };
            let found = (rest.find(&self.delimiter)).filter(|_| !self.delimiter.is_empty());
            let common = found.map(|at| &name[..self.prefix.len() + at + self.delimiter.len()]);
            let listed = common.unwrap_or(name);
            if listed <= last {
                continue;
            }
            last = listed;
            let entry = match common {
                Some(common) => Entry::prefix(common.to_owned()),
                None => Entry::container(name, bucket),
            };
            if page.push(entry)?.is_break() {
                break;
            }
        }
        Ok(page.finish())
    }

    pub(crate) async fn objects(&self, bucket: &Bucket, format: Format) -> Result<Items> {
        let mut page = Page::new(self, (format, "container"), bucket.store());
        let mut after = self.after.clone();
        loop {
            let range = ListRange {
                prefix: self.prefix.clone(),
                delimiter: self.delimiter.clone(),
                after,
                after_version: None,
                limit: page.wanted(),
            };
            let listing = bucket.list(range).await?;
            let mut entries: Vec<Entry> = listing.entries.into_iter().map(Entry::object).collect();
            if self.is_path {
                entries.extend(directories(bucket, listing.prefixes).await?);
            } else {
                entries.extend(listing.prefixes.into_iter().map(Entry::prefix));
            }
            entries.sort_by(|left, right| left.name.cmp(&right.name));
            let next = entries.last().map(|last| last.name.clone());
            for entry in entries {
                if page.push(entry)?.is_break() {
                    return Ok(page.finish());
                }
            }
            match next {
                Some(next) if listing.is_truncated => after = next,
                _ => return Ok(page.finish()),
            }
        }
    }
}

/// For each common prefix the object of that name, or else the prefix.
async fn directories(bucket: &Bucket, prefixes: Vec<String>) -> Result<Vec<Entry>> {
    let prefixes = &prefixes;
    let look_up = |index: usize| async move {
        let head = bucket.head(&prefixes[index], VersionChoice::Current).await;
        match head.map_err(Error::from) {
            Err(error) if error.is_not_found() => Ok(Entry::prefix(prefixes[index].clone())),
            head => head.map(Entry::object),
        }
    };
    let entries = concurrently(prefixes.len(), look_up).await;
    entries.into_iter().collect()
}

/// The entries of a listing as text, with the memory for them and for the body that they make.
pub(crate) struct Items {
    format: Format,
    /// Whose entries they are: `account` or `container`.
    parent: &'static str,
    texts: VecDeque<String>,
    memory: Expansion,
}

impl Items {
    fn bytes_of(text: &str) -> usize {
        2 * (size_of::<String>() + text.len())
    }

    fn push(&mut self, entry: &Entry) -> Result<()> {
        let text = self.format.item(self.parent, entry);
        (self.memory.add(Self::bytes_of(&text))).map_err(ObjectError::from)?;
        self.texts.push_back(text);
        Ok(())
    }

    fn drop_first(&mut self) {
        let first = self.texts.pop_front();
        self.memory
            .remove(first.as_deref().map_or(0, Self::bytes_of));
    }
}

/// Picks a listing's entries from ascending names after its lower bound.
struct Page<'a> {
    query: &'a Query,
    items: Items,
    scanned: usize,
}

impl<'a> Page<'a> {
    fn new(
        query: &'a Query,
        (format, parent): (Format, &'static str),
        store: &ObjectStore,
    ) -> Self {
        let items = Items {
            format,
            parent,
            texts: VecDeque::new(),
            memory: store.expansion(),
        };
        Self {
            query,
            items,
            scanned: 0,
        }
    }

    /// How many names to fetch next.
    fn wanted(&self) -> u32 {
        if self.query.is_reversed || self.query.is_path {
            return LISTED_MAX;
        }
        let missing = u32::try_from(self.query.limit - self.items.texts.len());
        missing.unwrap_or(LISTED_MAX).clamp(1, LISTED_MAX)
    }

    fn push(&mut self, entry: Entry) -> Result<ControlFlow<()>> {
        let query = self.query;
        if query.limit == 0 || !query.before.is_empty() && entry.name >= query.before {
            return Ok(ControlFlow::Break(()));
        }
        self.scanned += 1;
        if self.scanned > SCANNED_MAX {
            return Err(Error::bad_request(format!(
                "a listing with reverse or path covers at most {SCANNED_MAX} names: narrow it \
                 with prefix, marker or end_marker"
            )));
        }
        if !query.is_path || !entry.fields.is_empty() && entry.name != query.prefix {
            self.items.push(&entry)?;
        }
        if self.items.texts.len() > query.limit {
            self.items.drop_first();
        }
        if !query.is_reversed && self.items.texts.len() == query.limit {
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    }

    fn finish(mut self) -> Items {
        if self.query.is_reversed {
            self.items.texts.make_contiguous().reverse();
        }
        self.items
    }
}
