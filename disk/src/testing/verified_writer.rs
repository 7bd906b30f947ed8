//! [`VerifiedWriter`]: writes verified pages as older releases did, for tests of their import.

use bytes::Bytes;
use hedgerow_env::{DiskError, Env, OpenMode};
use xxhash_rust::xxh3::xxh3_64;

use crate::PAGE_BYTES;
use crate::codec::{Writer, wide, word};
use crate::verified::file_paths;
use crate::verified::format::{
    FLAG_COMMIT, FRAME_ALIGNMENT, FRAME_MAGIC, FRAME_PAGES_MAX, TABLE_MAGIC, UNCUT, VERSION,
    frame_checksum, page_checksum,
};

/// The generation of the newer table, and of the log.
const GENERATION: u64 = 3;

/// The files of one verified file. All contents are whole pages.
#[derive(Debug)]
pub struct VerifiedWriter {
    checkpointed: Vec<u8>,
    current: Vec<u8>,
    log: Writer,
    frames: u64,
    synced: u64,
}

fn pages_of(contents: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    (0..).zip(contents.chunks(PAGE_BYTES))
}

fn encode_table(generation: u64, contents: &[u8]) -> Vec<u8> {
    let mut table = Writer::default();
    table.u64(TABLE_MAGIC).u16(VERSION).u16(0);
    table.u32(word(PAGE_BYTES)).u64(generation);
    table.u64(wide(contents.len()));
    table.u64(wide(contents.len() / PAGE_BYTES)).u64(0);
    for (page, bytes) in pages_of(contents) {
        table.u64(page_checksum(page, bytes)).u64(1);
    }
    let checksum = xxh3_64(&table.0);
    table.u64(checksum);
    table.0
}

impl VerifiedWriter {
    /// A file that had `contents` at its last checkpoint.
    #[must_use]
    pub fn new(contents: &[u8]) -> Self {
        Self {
            checkpointed: contents.to_vec(),
            current: contents.to_vec(),
            log: Writer::default(),
            frames: 0,
            synced: 0,
        }
    }

    /// Logs the pages in which `contents` differ, without a commit.
    pub fn write(&mut self, contents: &[u8]) {
        let former = std::mem::replace(&mut self.current, contents.to_vec());
        if contents.len() < former.len() {
            self.append(&[], wide(contents.len()), 0);
        }
        let mut former = former.chunks(PAGE_BYTES);
        let zeros = [0; PAGE_BYTES];
        let changed = pages_of(contents).filter(|it| it.1 != former.next().unwrap_or(&zeros));
        for pages in Vec::from_iter(changed).chunks(FRAME_PAGES_MAX) {
            self.append(pages, UNCUT, 0);
        }
    }

    /// Logs a commit, and the mark that says that it was synced.
    pub fn sync(&mut self) {
        self.append(&[], UNCUT, FLAG_COMMIT);
        self.synced = self.frames;
        self.append(&[], UNCUT, FLAG_COMMIT);
    }

    fn append(&mut self, pages: &[(u64, &[u8])], cut: u64, flags: u16) {
        self.frames += 1;
        let (mut header, mut entries) = (Writer::default(), Writer::default());
        header.u32(FRAME_MAGIC).u16(VERSION).u16(flags);
        header.u64(GENERATION).u64(self.frames).u64(self.synced);
        header.u64(wide(self.current.len())).u64(cut);
        header.u32(word(pages.len())).u32(0);
        for (page, bytes) in pages {
            entries.u64(*page).u64(page_checksum(*page, bytes)).u64(2);
        }
        let checksum = frame_checksum(&header.0, &entries.0);
        self.log.bytes(&header.0).u64(checksum).bytes(&entries.0);
        self.log.pad(FRAME_ALIGNMENT);
        for (_, bytes) in pages {
            self.log.bytes(bytes);
        }
    }

    /// Creates the files at `path`, durably. The newer table is `table1`.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn store(self, env: &Env, path: &str) -> Result<(), DiskError> {
        let older = encode_table(GENERATION - 1, &[]);
        let newer = encode_table(GENERATION, &self.checkpointed);
        let contents = [self.checkpointed, older, newer, self.log.0];
        for (name, bytes) in file_paths(path).iter().zip(contents) {
            let file = env.disk().open(name, OpenMode::CreateNew).await?;
            file.resize(wide(bytes.len())).await?;
            if !bytes.is_empty() {
                file.write_at(0, vec![Bytes::from(bytes)]).await?;
            }
            file.sync().await?;
        }
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        env.disk().sync_directory(directory).await
    }
}
