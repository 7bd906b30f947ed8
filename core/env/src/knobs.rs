//! [`Knob`]: the page sizes, batch limits and cache budgets that a simulation may make tiny.
//!
//! A simulated cluster holds a few MiB, so with a server's limits it would never read a second page
//! or evict anything. Each limit stays a constant beside its code, and is read through its knob.
//!
//! Invariants: without the feature `mutants` [`Knob::of`] returns its argument; all nodes of a
//! simulated world have the same settings, since replicas must apply a log alike.

macro_rules! knobs {
    ($($(#[doc = $doc:literal])+ $variant:ident = ($name:literal, $least:literal),)+) => {
        /// A limit that changes how work is cut up, and never its result.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Knob {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl Knob {
            /// Every knob.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Its name in tapes.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// The least setting at which work still ends within a simulated run.
            #[must_use]
            pub const fn least(self) -> u32 {
                match self {
                    $(Self::$variant => $least,)+
                }
            }
        }
    };
}

knobs! {
    /// Snapshots of a deleted disk that one command removes.
    RootSweepStep = ("root-sweep-step", 1),
    /// Deleted snapshots that one prune takes in.
    PruneReleases = ("prune-releases", 1),
    /// Prunes and reverts that the root hands out at once.
    HistoryJobs = ("history-jobs", 1),
    /// Snapshots that expire in one command.
    ExpireStep = ("expire-step", 1),
    /// Rows of the root that are read at once.
    RootPage = ("root-page", 1),
    /// Entries of the audit log that a filtered query examines.
    AuditPage = ("audit-page", 2),
    /// Bytes in a chunk of a Raft snapshot.
    RaftChunkBytes = ("raft-chunk-bytes", 2_048),
    /// Rows that are read at once for such a chunk.
    RaftChunkPairs = ("raft-chunk-pairs", 1),
    /// Log entries that are applied in one call.
    ApplyEntries = ("apply-entries", 1),
    /// Their bytes.
    ApplyBytes = ("apply-bytes", 256),
    /// Bytes of a Raft log that are read at once.
    LogReadBytes = ("log-read-bytes", 2_048),
    /// Lost log entries that are fetched at once.
    LogFetchEntries = ("log-fetch-entries", 2),
    /// Bytes that a replica applies between two syncs of its state.
    UnsyncedBytes = ("unsynced-bytes", 4_096),
    /// Deleted rows that a replica keeps in memory.
    DeletedRows = ("deleted-rows", 8),
    /// Entries that a leader has proposed and not applied.
    EntriesInFlight = ("entries-in-flight", 1),
    /// Steps of one prune or revert before others have their turn.
    TurnSteps = ("turn-steps", 1),
    /// Steps of a drop or a split in one round of the root's leader.
    RoundSteps = ("round-steps", 8),
    /// Verdicts on nodes in one proposal.
    VerdictBatch = ("verdict-batch", 1),
    /// Commands in one round of a shard's leader.
    RoundCommands = ("round-commands", 16),
    /// Rows of a shard that a walk reads at once.
    ShardPage = ("shard-page", 1),
    /// Rows of buckets and shares that are read at once.
    LongRows = ("long-rows", 1),
    /// Bytes of such rows in a page, an answer or a request.
    PageBytes = ("page-bytes", 1_024),
    /// Rows in one answer to a scan.
    ScanRows = ("scan-rows", 1),
    /// Rows that are read for that answer.
    ScanWork = ("scan-work", 4),
    /// Rows in one page of a search for garbage.
    GarbagePage = ("garbage-page", 2),
    /// Map entries in one page of a search for what to relocate.
    SparsePage = ("sparse-page", 4),
    /// Map entries in one page of a search for what to merge.
    MergePage = ("merge-page", 16),
    /// Map entries that one relocation or flattening step moves.
    Moves = ("moves", 2),
    /// Work in one step of a prune, a revert or a flattening.
    HistoryStep = ("history-step", 16),
    /// Rows in one page of a revert.
    RevertPage = ("revert-page", 1),
    /// Rows in one page of a prune.
    PrunePage = ("prune-page", 1),
    /// Rows in one page of a search for what a clone inherits.
    InheritedPage = ("inherited-page", 2),
    /// Rows in one page of a comparison of snapshots.
    DiffPage = ("diff-page", 1),
    /// Rows in one page of a sum of space or copies.
    UsagePage = ("usage-page", 4),
    /// Containers in one answer.
    ContainersPage = ("containers-page", 1),
    /// Free blobs that a shard's leader looks at in one round.
    CollectPage = ("collect-page", 32),
    /// Containers in one step of the reconciler.
    SurveyContainers = ("survey-containers", 2),
    /// Blobs in that step.
    SurveyBlobs = ("survey-blobs", 16),
    /// Changes that copy nothing, in one walk of the reconciler.
    FreeSteps = ("free-steps", 1),
    /// Blobs that one step of a rebuild enters into a store's feed.
    RebuildPage = ("rebuild-page", 4),
    /// Blobs in one page of what a store must hold.
    HoldingsPage = ("holdings-page", 4),
    /// Length of a store's feed of collected blobs.
    CollectedFeed = ("collected-feed", 8),
    /// Rows of a feed that one command removes.
    ForgetStep = ("forget-step", 4),
    /// Rows of a deleted disk that one command removes.
    DropStep = ("drop-step", 4),
    /// Rows that one step of a split copies or clears.
    SplitPage = ("split-page", 8),
    /// Rows that such a step looks at.
    SplitLooks = ("split-looks", 16),
    /// Hooks of deduplication in one page of their queue.
    HookPage = ("hook-page", 1),
    /// Manifests that are read, answered or published at once.
    ManifestPage = ("manifest-page", 1),
    /// Pins in one page of a shard's queues.
    PinPage = ("pin-page", 2),
    /// Snapshots or key rings in one answer of the root.
    RootAnswer = ("root-answer", 1),
    /// Memory for the caches of one replica.
    ReplicaCacheBytes = ("replica-cache-bytes", 131_072),
    /// Names that a store lists or asks about at once.
    NamesPage = ("names-page", 4),
    /// Blobs that a store fetches in one request.
    FetchNames = ("fetch-names", 1),
    /// Staged blobs in one answer to a seal, or recovered at once.
    SealPage = ("seal-page", 1),
    /// Writers whose recent writes a store remembers.
    RecentStreams = ("recent-streams", 1),
    /// Names in one step of a listing of the blob index.
    ListingStep = ("listing-step", 1),
    /// Bytes of large blobs that share a sync.
    DirectBatchBytes = ("direct-batch-bytes", 4_096),
    /// Small writes that share a blob.
    BatchWrites = ("batch-writes", 2),
    /// Commands in one request of a proxy.
    CommitBatch = ("commit-batch", 1),
    /// Unused. Tapes may name it.
    UncommittedBlobs = ("uncommitted-blobs", 1),
    /// The bytes of blobs that are still sent to members after their writes have ended.
    UncommittedBytes = ("uncommitted-bytes", 8_192),
    /// Containers that an attach fences at once.
    Fences = ("fences", 1),
    /// Memory for a client cache's lists of saved pages.
    CacheListBytes = ("cache-list-bytes", 256),
    /// Map entries that a proxy reads ahead.
    ReadAheadRows = ("read-ahead-rows", 1),
    /// Ranges that a relocation reads at once.
    RelocateRanges = ("relocate-ranges", 1),
    /// Containers that a shrink clears at once.
    ClearedContainers = ("cleared-containers", 1),
    /// Pages of a map that are saved to the client cache at once.
    SavedPages = ("saved-pages", 1),
    /// Placements of shared data that a container remembers.
    ForeignPlacements = ("foreign-placements", 1),
    /// Memory for the maps of attached disks.
    MetacacheBytes = ("metacache-bytes", 1_024),
    /// Memory for manifests.
    DedupCacheBytes = ("dedup-cache-bytes", 4_096),
    /// Memory for the rows of shares.
    FileCacheBytes = ("file-cache-bytes", 2_048),
    /// Configurations of buckets that a gateway remembers.
    BucketConfigs = ("bucket-configs", 1),
    /// Rows in one page of a bucket's garbage, parts, sweep or index of locks.
    CleanerPage = ("cleaner-page", 2),
    /// Partitions whose garbage one round frees.
    CleanerPartitions = ("cleaner-partitions", 1),
    /// Rows in one page of a search for expired objects.
    ExpiryPage = ("expiry-page", 1),
    /// Chunks or files in one step of a share's background work.
    FileChores = ("file-chores", 1),
    /// Open chunks of a share, beyond which work that opens more waits.
    OpenChunks = ("open-chunks", 16),
    /// Chunks that a truncation trims in its own transaction.
    TrimmedChunks = ("trimmed-chunks", 1),
    /// Rows from which a state is spooled for a transfer, and its log archived for absent followers.
    LargeStateRows = ("large-state-rows", 1),
    /// Rows that one step counts of a shard from before feature level 13.
    CountStep = ("count-step", 16),
    /// Segments from which a pool keeps a dead log.
    DeadLogSegments = ("dead-log-segments", 1),
    /// Bytes in one table of a sorted run.
    RunTableBytes = ("run-table-bytes", 4_096),
    /// The bytes from which a bucket's write is coded as it arrives.
    CodedWriteBytes = ("coded-write-bytes", 512),
    /// Milliseconds that a shared holder is alone before it asks for an exclusive attachment.
    AloneMs = ("alone-ms", 100),
    /// Changes of the list of disks that the root keeps.
    ListChanges = ("list-changes", 1),
    /// Buckets, or shares, from which a node passes further ones on.
    HeldDisks = ("held-disks", 1),
}

#[cfg(feature = "mutants")]
thread_local! {
    /// By knob; 0 where it is not set. A simulated world has one thread.
    static SETTINGS: [std::cell::Cell<u32>; Knob::ALL.len()] =
        const { [const { std::cell::Cell::new(0) }; Knob::ALL.len()] };
}

impl Knob {
    /// The knob of this name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|knob| knob.name() == name)
    }

    /// Sets the knob for this thread, or resets it.
    #[cfg(feature = "mutants")]
    pub fn set(self, value: Option<u32>) {
        SETTINGS.with(|settings| settings[self as usize].set(value.unwrap_or(0)));
    }

    /// The limit in force: `usual`, unless the knob is set lower.
    #[inline]
    #[must_use]
    pub fn of<T: Copy + Ord + TryFrom<u32>>(self, usual: T) -> T {
        #[cfg(feature = "mutants")]
        if let set @ 1.. = SETTINGS.with(|settings| settings[self as usize].get()) {
            return T::try_from(set).map_or(usual, |set| set.min(usual));
        }
        usual
    }
}

#[cfg(all(test, feature = "mutants"))]
mod tests {
    use super::*;

    #[test]
    fn a_knob_lowers_its_limit_and_never_raises_it() {
        Knob::RevertPage.set(Some(3));
        let limits = [256_usize, 2].map(|usual| Knob::RevertPage.of(usual));
        assert_eq!((limits, Knob::PrunePage.of(256_u32)), ([3, 2], 256));
        Knob::RevertPage.set(None);
        assert_eq!(Knob::RevertPage.of(256_usize), 256);
    }
}
