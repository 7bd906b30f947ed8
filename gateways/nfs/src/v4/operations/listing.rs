//! READDIR (RFC 8881 18.23).

use hedgerow_namespace::files::{FileHandle, FileKind, LISTING_ENTRIES_MAX, Statistics};

use crate::v4::attributes::{Described, OF_ENTRY, OF_SHARE};
use crate::v4::compound::{Compound, Place};
use crate::v4::pseudo_root;
use crate::v4::request::ReadDirectory;
use crate::v4::wire::{Bitmap, Outcome, Status};

/// The cookie verifier, the end of the list, and `eof`.
const FRAME_BYTES: usize = 16;
/// About what an entry with a short name takes without attributes, and what an attribute adds.
const ENTRY_BYTES: usize = 40;
const ATTRIBUTE_BYTES: usize = 8;

struct Entry<'a> {
    cookie: u64,
    name: &'a [u8],
    file: Described,
}

impl Compound<'_> {
    pub(super) async fn read_directory(&mut self, request: &ReadDirectory) -> Outcome {
        if self.current.place == Place::PseudoRoot {
            let shares = pseudo_root::entries(&*self.server.shares, self.peer).await?;
            let entries = shares.iter().map(|share| Entry {
                cookie: pseudo_root::entry_number(share.id),
                name: share.name.as_bytes(),
                file: Described::entry(FileHandle::root(share.id), FileKind::Directory),
            });
            let entries = entries.filter(|entry| entry.cookie > request.cookie);
            return self.append_entries(request, request.mask.and(OF_ENTRY), entries, true);
        }
        let target = self.target(Status::NOTDIR).await?;
        let files = self.files(&target).await?;
        let entry_bytes = ENTRY_BYTES + ATTRIBUTE_BYTES * request.mask.iter().count();
        let limit =
            (request.reply_bytes.min(self.room()) / entry_bytes).clamp(1, LISTING_ENTRIES_MAX);
        let with_attributes = !request.mask.without(OF_ENTRY).is_empty();
        let listing = files.list(
            &target.caller,
            target.file,
            request.cookie,
            limit,
            with_attributes,
        );
        let listing = listing.await?;
        let statistics = match request.mask.and(OF_SHARE).is_empty() {
            true => Statistics::default(),
            false => files.statistics().await?,
        };
        // A caller that may read the directory but not search it gets no attributes.
        let mask = match listing
            .entries
            .iter()
            .all(|entry| entry.attributes.is_some())
        {
            true => request.mask,
            false => request.mask.and(OF_ENTRY),
        };
        let entries = listing.entries.iter().map(|entry| Entry {
            cookie: entry.cookie,
            name: &entry.name,
            file: match entry.attributes {
                Some(file) => Described::new(file, statistics),
                None => Described::entry(entry.handle, entry.kind),
            },
        });
        self.append_entries(request, mask, entries, listing.is_end)
    }

    /// Appends as many of `entries` as fit.
    fn append_entries<'e>(
        &mut self,
        request: &ReadDirectory,
        mask: Bitmap,
        entries: impl Iterator<Item = Entry<'e>>,
        mut is_end: bool,
    ) -> Outcome {
        let too_small = self
            .check_room(request.reply_bytes)
            .err()
            .unwrap_or(Status::TOOSMALL);
        let room = request
            .reply_bytes
            .min(self.room())
            .checked_sub(FRAME_BYTES);
        let room = room.ok_or(too_small)?;
        let start = self.output.u64(0).len();
        for entry in entries {
            let mark = self.output.mark();
            self.output.bool(true).u64(entry.cookie).opaque(entry.name);
            entry.file.encode(mask, self.minor_version, self.output);
            if self.output.len() - start > room {
                if mark.offset() == start {
                    return Err(too_small);
                }
                self.output.truncate(mark);
                is_end = false;
                break;
            }
        }
        self.output.bool(false).bool(is_end);
        Ok(())
    }
}
