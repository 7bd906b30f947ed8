//! Every mutant but those of `hosts.rs`, with its name and the mistake that it makes.

use super::hosts::catalogue_with_hosts;

catalogue_with_hosts! {
    /// The journal reports a record durable before its sync completed.
    AcknowledgeBeforeSync = "acknowledge-before-sync",
    /// A write is acknowledged by one member fewer than W.
    QuorumOneShort = "quorum-one-short",
    /// The shard does not check the placement epoch: the proxy's view decides.
    PlacementCheckedOutsideShard = "placement-checked-outside-shard",
    /// A commit does not enter the members that lack the blob into `incomplete`.
    IncompleteDropped = "incomplete-dropped",
    /// A collected name may be committed later.
    CollectWithoutRefusal = "collect-without-refusal",
    /// An unmap removes entries instead of leaving a versioned hole.
    UnmapWithoutVersionedHole = "unmap-without-versioned-hole",
    /// A metacache fill older than a newer change of its range is kept.
    LateMetacacheFill = "late-metacache-fill",
    /// Freeing a journal segment forgets a live vote instead of copying it forward.
    VoteNotCopiedForward = "vote-not-copied-forward",
    /// Concurrent journal writes share one open file, so one consumes another's write-back error.
    JournalWritesShareFile = "journal-writes-share-file",
    /// A container is read without fencing it first.
    FenceSkippedOnRead = "fence-skipped-on-read",
    /// The proxy counts its lease from the receipt of the grant, without the drift bound.
    LeaseCountedFromReceipt = "lease-counted-from-receipt",
    /// A COMMIT that comes behind the VOID of its sequence is applied after all.
    VoidNotRecorded = "void-not-recorded",
    /// A fenced writer is told *void* of a sequence that may have been applied.
    VoidAnsweredToFencedWriter = "void-answered-to-fenced-writer",
    /// A VOID of an applied sequence is answered *void*.
    AppliedAnsweredAsVoid = "applied-answered-as-void",
    /// A commit of an older generation, or of a writer that is not admitted, is applied.
    CommitFenceUnchecked = "commit-fence-unchecked",
    /// A container fenced once by itself no longer goes by its disk's floor.
    FloorPassedOver = "floor-passed-over",
    /// An older FENCE takes the place of a newer one.
    FenceMayFall = "fence-may-fall",
    /// The acknowledgement of a resting member counts towards W.
    RestingMemberCounts = "resting-member-counts",
    /// A commit to a layer that a snapshot has frozen is applied.
    FrozenLayerWritten = "frozen-layer-written",
    /// A writer's lower sequence overwrites its higher one.
    LateCommitOverwrites = "late-commit-overwrites",
    /// The rest of a split map entry refers to the beginning of its unit.
    PartKeepsOffset = "part-keeps-offset",
    /// An overwrite in the middle of a map entry drops what lies behind it.
    OverwriteLosesTail = "overwrite-loses-tail",
    /// A hole vanishes while an older write of its writer may still arrive.
    HoleVanishesEarly = "hole-vanishes-early",
    /// A blob is called free at its first overwritten block.
    BlobFreedTooSoon = "blob-freed-too-soon",
    /// A look-up goes through the layers from the oldest.
    OlderLayerFirst = "older-layer-first",
    /// A shard does not remember its writers' low-water marks.
    LowWaterForgotten = "low-water-forgotten",
    /// A member may leave before the others hold what it holds.
    MemberLeavesUndrained = "member-leaves-undrained",
    /// A new member is taken for one that lacks nothing.
    NewMemberCountsAsWhole = "new-member-counts-as-whole",
    /// A new member is not told which older blobs it lacks.
    SweepNotStarted = "sweep-not-started",
    /// A member that left is not told to drop its blobs.
    RetireNotTold = "retire-not-told",
    /// A store is named again before it confirmed its RETIRE.
    StoreNamedBeforeRetired = "store-named-before-retired",
    /// A PLACE under the present epoch replaces the present members.
    TwoPlacementsInOneEpoch = "two-placements-in-one-epoch",
    /// A CONFIRM counts whatever epoch it was given under.
    ConfirmUnderAnyEpoch = "confirm-under-any-epoch",
    /// A CONFIRM of one member counts for every member.
    ConfirmForAll = "confirm-for-all",
    /// A name that may still be committed is called collected.
    PendingNameCollected = "pending-name-collected",
    /// Members are not told of collected names.
    CollectionNotTold = "collection-not-told",
    /// A page of a feed that ends within one log index is taken for the whole of it.
    PullSkipsRest = "pull-skips-rest",
    /// The members of a deleted disk's containers are not retired.
    DropKeepsMembers = "drop-keeps-members",
    /// A deleted disk's floor is not raised: late commands make its containers anew.
    DropWithoutFloor = "drop-without-floor",
    /// An exclusive disk is granted although another session holds it.
    HeldDiskGranted = "held-disk-granted",
    /// An attachment does not raise the disk's generation.
    AttachKeepsGeneration = "attach-keeps-generation",
    /// A session that attaches again gets its former writer id, whose sequences are used.
    AttachNonceIgnored = "attach-nonce-ignored",
    /// An attach that comes behind a later one of its session is granted, which fences that.
    LateAttachGranted = "late-attach-granted",
    /// A session whose lease was ended goes on renewing it.
    EndedSessionRenews = "ended-session-renews",
    /// A lease ends although it was renewed since its wait began.
    ExpiryIgnoresRenewals = "expiry-ignores-renewals",
    /// The end of a lease fences its disks nowhere.
    ExpiryWithoutFloor = "expiry-without-floor",
    /// The end of a lease does not raise the generation of the disks held.
    ExpiryKeepsGeneration = "expiry-keeps-generation",
    /// The grantor waits as long as the lease, without room for clocks that differ.
    LeaseEndsTooSoon = "lease-ends-too-soon",
    /// A new root leader counts the waits of leases from before its term.
    NewLeaderEndsLeases = "new-leader-ends-leases",
    /// A detach by a former writer ends the present attachment.
    DetachOfAnyWriter = "detach-of-any-writer",
    /// A repeated creation of a disk is taken for another one.
    CreationNotRemembered = "creation-not-remembered",
    /// A shrink does not raise the disk's generation.
    ShrinkKeepsGeneration = "shrink-keeps-generation",
    /// A store that lost its replica gets the same number again.
    ReplicaNumberReused = "replica-number-reused",
    /// A node that restarts is not draining any more.
    JoinForgetsDraining = "join-forgets-draining",
    /// A replica that runs without its group stays so, and keeps the store from another one.
    RunningReplicaLeftOut = "running-replica-left-out",
    /// An operator's decision on a node counts whenever it comes, also when it was taken back.
    LateDrainObeyed = "late-drain-obeyed",
    /// A store that moved to another node also stays listed at the former one.
    MovedStoreStaysListed = "moved-store-stays-listed",
    /// A vote is given before it is durable.
    VoteBeforeSync = "vote-before-sync",
    /// Log entries are acknowledged before they are durable.
    LogBeforeSync = "log-before-sync",
    /// Entries cut off the log come back with the next start.
    TruncationNotRecorded = "truncation-not-recorded",
    /// A snapshot is installed beside the entries of a deposed leader, which stay in the log behind it.
    SnapshotKeepsTail = "snapshot-keeps-tail",
    /// A node serves a pool that belongs to another one.
    ForeignPoolServed = "foreign-pool-served",
    /// The log is purged past what the state holds durably.
    PurgePastDurable = "purge-past-durable",
    /// A group's members are not kept with its state.
    MembershipNotStored = "membership-not-stored",
    /// The applied index is written in a transaction after that of the state.
    AppliedIndexApart = "applied-index-apart",
    /// A row that entries deleted stays in the table.
    DeletedRowReturns = "deleted-row-returns",
    /// A replica starts with a state that ends before its log begins.
    ReachUnchecked = "reach-unchecked",
    /// The journal lets blobs go without noting how many entries the extents have.
    ProgressNotNoted = "progress-not-noted",
    /// One page that cannot be read fails whoever opens the file that it is in.
    LostPageFailsAll = "lost-page-fails-all",
    /// A journal waits for a disk that answers nothing, however long.
    SilentDiskAwaited = "silent-disk-awaited",
    /// A follower that forgot what it had confirmed is refused what follows.
    ReversionRefused = "reversion-refused",
    /// A follower that applies several entries at once leaves out what the last of them changes.
    CatchUpDropsAnEntry = "catch-up-drops-an-entry",
    /// A replica that believes to lead answers reads without asking the others.
    ReadIndexSkipped = "read-index-skipped",
    /// A log record is released before its copy is durable.
    CopyForwardNotAwaited = "copy-forward-not-awaited",
    /// A replica runs although records of its log are damaged.
    DamagedLogRuns = "damaged-log-runs",
    /// A replica number that was retired runs again.
    RetiredReplicaRuns = "retired-replica-runs",
    /// A replica answers messages meant for a former replica of its group.
    MessageForFormerReplica = "message-for-former-replica",
    /// A linearizable read joins a round of the read index that began before it.
    ReadJoinsRoundUnderWay = "read-joins-round-under-way",
    /// A substitution may leave fewer than W members that answer.
    SubstituteBeyondQuorum = "substitute-beyond-quorum",
    /// Learners are recorded as members of a group.
    GroupRecordsLearners = "group-records-learners",
    /// A member answers that it holds a blob before the journal's sync.
    HeldBeforeSync = "held-before-sync",
    /// W acknowledgements of one rack or data centre are enough where the policy asks for two.
    QuorumInOneDomain = "quorum-in-one-domain",
    /// A member takes writes of an older placement epoch.
    MemberEpochUnchecked = "member-epoch-unchecked",
    /// A member answers under an epoch that it has not made durable.
    RecordNotAwaited = "record-not-awaited",
    /// A repeated request of a blob being appended is answered without waiting for it.
    JoinedStoreAnswersAtOnce = "joined-store-answers-at-once",
    /// Stored bytes are answered whatever their digests say.
    DigestUnchecked = "digest-unchecked",
    /// A damaged copy is called repaired before the sound one is written.
    RepairSettlesUnwritten = "repair-settles-unwritten",
    /// A copy known to be damaged is acknowledged and confirmed.
    WoundedCopyCounts = "wounded-copy-counts",
    /// A blob that no other member could give is confirmed all the same.
    CatchUpConfirmsLacking = "catch-up-confirms-lacking",
    /// A copy fetched from another member is confirmed before it is durable.
    CopyHeldBeforeSync = "copy-held-before-sync",
    /// A feed's position passes blobs that are not held yet.
    FeedAdvancesEarly = "feed-advances-early",
    /// A RETIRE is confirmed and the container's blobs stay.
    RetireIgnored = "retire-ignored",
    /// A RETIRE of an epoch before the store came back deletes its blobs.
    LateRetireObeyed = "late-retire-obeyed",
    /// The sweep deletes names that may still be committed.
    PendingNameDeleted = "pending-name-deleted",
    /// A collected name is stored again when a late request brings it.
    CollectedNameForgotten = "collected-name-forgotten",
    /// A cached look-up is answered though the lease lapsed meanwhile.
    LeaseUncheckedAfterRead = "lease-unchecked-after-read",
    /// An attachment goes on reading after it was fenced.
    LostAttachmentReads = "lost-attachment-reads",
    /// A session whose lease was ended goes on with its attachments.
    EndedLeaseKeepsDisks = "ended-lease-keeps-disks",
    /// A pause for a snapshot ends without a new attach, so later writes fall below the watermark.
    ResumeKeepsWriter = "resume-keeps-writer",
    /// Of two overlapping commits the one answered last fills the metacache.
    CommitsFillInAnyOrder = "commits-fill-in-any-order",
    /// The metacache answers for a range whose commit is outstanding.
    CacheAnswersDuringCommit = "cache-answers-during-commit",
    /// Zeroing a range leaves what the metacache knows of it.
    ZeroLeavesCache = "zero-leaves-cache",
    /// A write whose commit was not answered is retried under a new sequence at once.
    RetryWithoutVoid = "retry-without-void",
    /// A write whose commit was not answered is acknowledged.
    UnknownTakenForApplied = "unknown-taken-for-applied",
    /// A cancelled write is answered before the shard has voided its sequence.
    CancelAnsweredBeforeVoid = "cancel-answered-before-void",
    /// A cancelled write that was applied after all is answered as cancelled.
    AppliedTakenForCancelled = "applied-taken-for-cancelled",
    /// A unit that no member gives reads as zeros.
    MissingUnitReadsAsZeros = "missing-unit-reads-as-zeros",
    /// The low-water mark passes sequences whose outcome is unknown.
    LowWaterPassesUnsettled = "low-water-passes-unsettled",
    /// The part of a request beyond a container's end goes to the container of its beginning.
    PieceInFirstContainer = "piece-in-first-container",
    /// Every piece of a request carries the bytes of its beginning.
    PieceFromStart = "piece-from-start",
    /// Acknowledgements given under a former placement epoch are committed under the present one.
    StaleAcknowledgementsCount = "stale-acknowledgements-count",
    /// A durable journal frame makes the ones before it count as durable.
    LaterFrameSpeaksForEarlier = "later-frame-speaks-for-earlier",
    /// A failed sync of the journal is tried again, and believed.
    FailedSyncRetried = "failed-sync-retried",
    /// Damage among acknowledged journal frames is taken for a torn tail.
    DamageTakenForTail = "damage-taken-for-tail",
    /// What recovery read from the cache is not made durable again.
    TailNotSecured = "tail-not-secured",
    /// An idle journal writes no closing mark.
    ClosingMarkSkipped = "closing-mark-skipped",
    /// A journal segment is freed though records in it live.
    SegmentFreedEarly = "segment-freed-early",
    /// A freed segment is overwritten before the frame that frees it is durable.
    SegmentRecycledEarly = "segment-recycled-early",
    /// Blobs are flushed to an extent that is not synced, and leave the journal.
    ExtentUnsynced = "extent-unsynced",
    /// A recovered extent gets its footer before its entries are durable.
    FooterBeforeEntries = "footer-before-entries",
    /// Flush and compaction move an index entry that has changed meanwhile.
    RelocateUnconditional = "relocate-unconditional",
    /// An extent with a live entry left is removed.
    MostlyDeadExtentRemoved = "mostly-dead-extent-removed",
    /// A deletion leaves the journal before the extents know of it.
    DeletionForgotten = "deletion-forgotten",
    /// A replaced copy is dead on disk before its successor is durable.
    DeadMapAheadOfJournal = "dead-map-ahead-of-journal",
    /// Both copies of the superblock are written before either is synced.
    SuperblockCopiesTogether = "superblock-copies-together",
    /// An update of the superblock writes over its only good copy.
    SuperblockOneCopy = "superblock-one-copy",
    /// A commit of Pages' state does not sync its pages before its root.
    PageLogUnsynced = "page-log-unsynced",
    /// The root of a sorted file is durable before the pages that it names.
    TableBeforePages = "table-before-pages",
    /// A page of Pages' state is used whatever its checksum says.
    PageUnverified = "page-unverified",
    /// A frame's body is taken whatever its checksum says.
    BodyChecksumUnchecked = "body-checksum-unchecked",
    /// A response is given to the oldest request, whichever it answers.
    AnswersInOrder = "answers-in-order",
    /// A second copy of a request runs while the first does.
    DuplicateRequestRuns = "duplicate-request-runs",
    /// Whoever answers at an address is taken for the node expected there.
    HandshakeNodeUnchecked = "handshake-node-unchecked",
    /// A caller speaks its own newest protocol version, not the newest that the called side knows, too.
    NewestVersionSpoken = "newest-version-spoken",
    /// A request that may have run is reported as one that never left.
    SentCalledUnreachable = "sent-called-unreachable",
    /// A peer whose store knows less of itself than this node is talked to.
    NodeBehindAccepted = "node-behind-accepted",
    /// A store that peers know better than itself goes on serving.
    RollBackUnjudged = "roll-back-unjudged",
    /// A store marked as rolled back serves after a restart.
    RolledBackStarts = "rolled-back-starts",
    /// A quiet member does not tick again when its leader's node says no more.
    QuietFollowerSleepsOn = "quiet-follower-sleeps-on",
    /// Handshakes show journal positions that are not durable yet.
    StampsShowUndurable = "stamps-show-undurable",
    /// What expires by age goes by the node's own clock, whatever the others show.
    OwnClockDecides = "own-clock-decides",
    /// A cluster is founded although a seed did not answer.
    FoundingWithSilentSeed = "founding-with-silent-seed",
    /// A node that belongs to a cluster accepts the claim of another.
    ClaimOverwrites = "claim-overwrites",
    /// A write under way when its attachment is lost is answered as one that was never begun.
    FencedWriteAnsweredAsFailed = "fenced-write-answered-as-failed",
    /// Every R2T of a command asks from the end of the data received.
    R2tOffsetRepeats = "r2t-offset-repeats",
    /// A transfer shorter than expected is reported without its residual.
    ResidualMissing = "residual-missing",
    /// A failed command is answered without its sense data.
    SenseLost = "sense-lost",
    /// The length of an UNMAP descriptor is taken for bytes.
    UnmapCountInBytes = "unmap-count-in-bytes",
    /// Only the first descriptor of an UNMAP is performed.
    UnmapFirstRangeOnly = "unmap-first-range-only",
    /// ABORT TASK is answered while the aborted write may still change the disk.
    AbortAnsweredEarly = "abort-answered-early",
    /// A write with less data than its CDB says is not shortened to it.
    ShortWriteKeepsLength = "short-write-keeps-length",
    /// An ordered task does not wait for the older ones.
    OrderedTaskOvertakes = "ordered-task-overtakes",
    /// A transfer that begins inside the disk may end beyond it.
    EndUnchecked = "end-unchecked",
    /// A relocation takes entries along that no longer refer to the old blob.
    MoveUnconditional = "move-unconditional",
    /// A relocation makes itself the version of what it moves.
    MoveNewVersion = "move-new-version",
    /// A relocation copies every range of a blob from the first unit that it fetched.
    MoveCopiesFirstUnit = "move-copies-first-unit",
    /// Only a blob's last extent counts as live.
    OnlyLastExtentLive = "only-last-extent-live",
    /// A read takes every extent of a blob from the first unit that it fetched.
    ReadCopiesFirstUnit = "read-copies-first-unit",
    /// A store finds a unit in its blob as if no earlier unit were compressed.
    UnitOffsetIgnoresCompression = "unit-offset-ignores-compression",
    /// A write is cut at container borders only, not at the largest blob.
    BlobLimitIgnored = "blob-limit-ignored",
    /// A split leaves the marks of writers behind: what was applied may be applied again.
    MarksLeftBehind = "marks-left-behind",
    /// A split leaves the floors of disks behind.
    FloorsLeftBehind = "floors-left-behind",
    /// The old shard of a split goes on serving what moved.
    OldShardServesOn = "old-shard-serves-on",
    /// A new shard serves before it has adopted what it is to have.
    OpenedBeforeAdopted = "opened-before-adopted",
    /// A new shard counts positions from the beginning of its own log.
    SplitBaseForgotten = "split-base-forgotten",
    /// What the root keeps for each shard it does not keep for one that a split makes.
    SplitWithoutPendingFloors = "split-without-pending-floors",
    /// What moved is never cleared from the old shard.
    SplitNotCleared = "split-not-cleared",
    /// The members of new containers are chosen without a look at their racks and data centres.
    PlacementIgnoresDomains = "placement-ignores-domains",
    /// The default placement has no preference for different racks.
    DefaultIgnoresRacks = "default-ignores-racks",
    /// The default placement gives each rack one copy, however small the rack is.
    RackPreferenceIgnoresCapacity = "rack-preference-ignores-capacity",
    /// The members of new containers are chosen without a look at the kind of their pools.
    PlacementIgnoresResidence = "placement-ignores-residence",
    /// A substitute is chosen without a look at where those members stand that stay.
    SubstituteBesideAnybody = "substitute-beside-anybody",
    /// A node that joins when there are disks already is recorded without the role to keep data.
    LateNodeKeepsNoData = "late-node-keeps-no-data",
    /// A change of a group's voters is not finished when its leader is lost in the midst of it.
    HalfChangedVotersLeft = "half-changed-voters-left",
    /// A leader whom this node does not reach is asked by itself alone, never through another member.
    UnreachedLeaderAwaited = "unreached-leader-awaited",
    /// A replica of which nothing is left but its state may be started once more, as a new one.
    UnregisteredStateIgnored = "unregistered-state-ignored",
    /// A page at the end of a journal that cannot be read passes for a write that was never finished.
    LostPageTakenForTail = "lost-page-taken-for-tail",
    /// NBD replies to a write before it is done.
    NbdWriteAcknowledgedEarly = "nbd-write-acknowledged-early",
    /// NBD block status reports data as a hole.
    NbdDataReportedAsHole = "nbd-data-reported-as-hole",
    /// An unaligned NBD read returns bytes from the start of the block.
    NbdReadNotTrimmed = "nbd-read-not-trimmed",
    /// An unaligned NBD write is a read-modify-write without a lock.
    NbdPartialWriteNotAtomic = "nbd-partial-write-not-atomic",
    /// An NBD request does not wait for earlier overlapping writes.
    NbdRequestOvertakesWrite = "nbd-request-overtakes-write",
    /// An NBD write of unknown outcome gets an error reply.
    NbdUnknownAnsweredAsFailed = "nbd-unknown-answered-as-failed",
    /// A command is proposed before its feature level is committed.
    FeatureLevelUnchecked = "feature-level-unchecked",
    /// A new disk's identity does not depend on the cluster.
    IdentityOmitsCluster = "identity-omits-cluster",
    /// A protected disk is deleted or shrunk.
    ProtectionIgnored = "protection-ignored",
    /// A delayed change of a disk's options undoes a later one.
    StaleOptionsApplied = "stale-options-applied",
    /// Hosts are shown the identity that a disk has within its cluster, not the unique one.
    IdentityWithoutCluster = "identity-without-cluster",
    /// A node lets the client of a deleted disk into its successor until the root has barred it.
    BarAwaitsReport = "bar-awaits-report",
    /// A client whose session ended over a deletion that no list has shown yet is not barred.
    CutOffClientForgotten = "cut-off-client-forgotten",
    /// A member on a failed store is not substituted.
    RebuildSkipsFailed = "rebuild-skips-failed",
    /// A substituted member retires once W others are recorded as holders, dead or not.
    RetireBeforeFilled = "retire-before-filled",
    /// Copies that share a failure domain are left there although another domain has room.
    MisplacedCopyStays = "misplaced-copy-stays",
    /// Existing containers keep their number of copies when a disk's policy changes.
    PolicyChangeIgnored = "policy-change-ignored",
    /// A parent's containers follow its own policy, although a clone asks for more.
    CloneDemandIgnored = "clone-demand-ignored",
    /// The shards are not told that a clone which asks for more has come or gone.
    CloneNotAnnounced = "clone-not-announced",
    /// A disk's health leaves out the data that it inherits or shares.
    InheritedFaultsHidden = "inherited-faults-hidden",
    /// A Raft voter on a failed node is not replaced.
    DeadVoterKept = "dead-voter-kept",
    /// A removed node is let in again.
    RemovedNodeReturns = "removed-node-returns",
    /// A delayed write of a management record, such as a token, brings it back after its deletion.
    DeletedRecordReturns = "deleted-record-returns",
    /// Growing a disk is not checked against its tenant's quota.
    QuotaIgnoredOnResize = "quota-ignored-on-resize",
    /// A deleted disk still counts against its tenant's quota.
    QuotaNotReleased = "quota-not-released",
    /// A snapshot is not checked against a quota that counts snapshots.
    QuotaIgnoredOnSnapshot = "quota-ignored-on-snapshot",
    /// A grace period holds back no lock.
    GraceIgnoresClaims = "grace-ignores-claims",
    /// An absent client may still reclaim a lock that another has had meanwhile.
    DormantClaimKept = "dormant-claim-kept",
    /// A gateway does not notice that a share in which its client has state has a new holder.
    HolderChangeUnnoticed = "holder-change-unnoticed",
    /// A lock of NFSv3 is not stored.
    NlmLockNotStored = "nlm-lock-not-stored",
    /// A lock of NFSv4 is granted against one of NFSv3.
    NlmLocksIgnored = "nlm-locks-ignored",
    /// An object with server-side encryption is stored and read as plaintext.
    ObjectStoredInClear = "object-stored-in-clear",
    /// A range of an encrypted object is decrypted as if it began its part.
    KeystreamNotSought = "keystream-not-sought",
    /// All parts of an encrypted object are decrypted with the nonce of the first that is read.
    PartNonceReused = "part-nonce-reused",
    /// Of two writers that draw a bucket's key at once, the later replaces the other's.
    BucketKeyReplaced = "bucket-key-replaced",
    /// File handles from before a share's revert stay valid.
    RevertKeepsHandles = "revert-keeps-handles",
    /// A tenant's requests reach the disks of others.
    TenantNotConfined = "tenant-not-confined",
    /// A refused change leaves no entry in the audit log.
    RefusalNotAudited = "refusal-not-audited",
    /// The root takes a snapshot although the disk was attached again after its holder paused.
    SnapshotIgnoresGeneration = "snapshot-ignores-generation",
    /// A deleted snapshot is pruned although it has clones.
    ParentReleasedEarly = "parent-released-early",
    /// An overwrite releases blocks that a snapshot still sees.
    OverwriteKeepsNoHistory = "overwrite-keeps-no-history",
    /// A prune also removes the history that the next snapshot sees.
    PruneTakesNeighbour = "prune-takes-neighbour",
    /// A prune removes rows without releasing their blocks.
    PruneLeaksBlocks = "prune-leaks-blocks",
    /// A clone's hole vanishes, and the parent's data shows again.
    CloneHoleVanishes = "clone-hole-vanishes",
    /// An overwritten row is lost although a snapshot still sees it.
    RowKeepsNoHistory = "row-keeps-no-history",
    /// A revert brings back the configuration that a bucket had at the snapshot.
    RevertReopensBucket = "revert-reopens-bucket",
    /// An object is published although its precondition does not hold.
    PreconditionIgnored = "precondition-ignored",
    /// A holder stores a locked version while the root still records the bucket as unlocked.
    LockNotReported = "lock-not-reported",
    /// The ranges of an overwritten object are not listed as garbage.
    ReplacedObjectLeaks = "replaced-object-leaks",
    /// An earlier holder's open arena is closed without zeroing what no row names.
    ArenaNotSwept = "arena-not-swept",
    /// The sweep of an earlier holder's arena also zeroes ranges that rows name.
    SweepTakesNamedRanges = "sweep-takes-named-ranges",
    /// A change of an object whose outcome is unknown is reported as failed.
    UnknownPutAnsweredAsFailed = "unknown-put-answered-as-failed",
    /// A read does not wait for the map commit of an acknowledged write to its range.
    ReadPassesStagedWrite = "read-passes-staged-write",
    /// Recovery of staged writes goes on while the members that it has not sealed could still form a quorum.
    TooFewSealed = "too-few-sealed",
    /// A fence is set although an earlier writer's staged writes have not been recovered.
    FenceIgnoresStaged = "fence-ignores-staged",
    /// A pinned blob is freed when its own disk no longer refers to it.
    PinnedBlobFreed = "pinned-blob-freed",
    /// No unpin is queued when the last reference through a pin goes.
    UnpinNotQueued = "unpin-not-queued",
    /// The sweep removes the pin of a write that can still be committed.
    PendingPinSwept = "pending-pin-swept",
    /// Every write of a batch refers to the batch's first unit.
    BatchSharesFirstUnit = "batch-shares-first-unit",
    /// A write refers to a blob although its pin was refused.
    RefusedPinUsed = "refused-pin-used",
    /// A duplicate chunk refers to the start of its source's unit.
    ReferenceIgnoresOffset = "reference-ignores-offset",
    /// Recovery commits the blob of a write with references, without those references.
    PartialBlobRecovered = "partial-blob-recovered",
    /// A blob that bypasses the journal is acknowledged before its extent segment is synced.
    DirectBlobNotSynced = "direct-blob-not-synced",
    /// The index on disk forgets deletions.
    IndexKeepsDeleted = "index-keeps-deleted",
    /// What a cache device returns is served without a check.
    CacheHitUnchecked = "cache-hit-unchecked",
    /// A cache evicts a segment and leaves its data file behind.
    EvictionKeepsFile = "eviction-keeps-file",
    /// A page of the map on the cache device stays valid when its range is written.
    SavedMapSurvivesWrite = "saved-map-survives-write",
    /// A map that an earlier attachment saved is used although the container has changed since.
    SavedMapIgnoresLastChange = "saved-map-ignores-last-change",
    /// A pool accepts an old image of the journal that it keeps on another device.
    OldJournalAccepted = "old-journal-accepted",
    /// A journal that moves to another device is not synced there before its old files are removed.
    MovedJournalNotSynced = "moved-journal-not-synced",
    /// A pool's read cache answers without checking the unit's digest.
    ReadCacheUnchecked = "read-cache-unchecked",
    /// Proxies count only writes as the use of a container.
    ReadsLeaveCold = "reads-leave-cold",
    /// A cold container is never demoted.
    ColdStaysOnFlash = "cold-stays-on-flash",
    /// A new leader takes a container for cold because it has heard nothing of it yet.
    UnobservedIsCold = "unobserved-is-cold",
    /// Promotions ignore how full the flash pools are.
    FlashLimitIgnored = "flash-limit-ignored",
    /// The proxy stores an encrypted disk's units as plaintext.
    EncryptionSkipped = "encryption-skipped",
    /// Compaction and flattening store what they move without a seal.
    MoveNotSealed = "move-not-sealed",
    /// A seal does not cover its unit's blob name and number.
    SealIgnoresPlace = "seal-ignores-place",
    /// The root stores a ring's keys unwrapped.
    KeysStoredUnwrapped = "keys-stored-unwrapped",
    /// Unwrapped keys are used without comparing their check value.
    KeyCheckSkipped = "key-check-skipped",
    /// Secrets are stored in the clear although the cluster has a key service.
    SecretsStoredInClear = "secrets-stored-in-clear",
    /// A key ring goes with the first of its disks that is deleted.
    RingDroppedEarly = "ring-dropped-early",
    /// The reply to a change of names is not stored with it, so a retry runs it again.
    FileReplyNotStored = "file-reply-not-stored",
    /// A stable write or a commit is answered before the file's size is committed.
    FileSizeNotCommitted = "file-size-not-committed",
    /// A file grows over bytes that a truncation or a crash left beyond its size.
    FileTailNotZeroed = "file-tail-not-zeroed",
    /// A removed file's rows go although its chunks are not zeroed.
    RemovedFileLeaks = "removed-file-leaks",
    /// Every attachment of a share has the same write verifier.
    WriteVerifierConstant = "write-verifier-constant",
    /// A standby takes over although the active proxy has renewed its lease meanwhile.
    TakeoverIgnoresRenewal = "takeover-ignores-renewal",
    /// The active proxy of a pair goes on serving after its lease has lapsed.
    LapsedProxyServes = "lapsed-proxy-serves",
    /// A conditional commit is applied although its range has changed.
    ConditionUnchecked = "condition-unchecked",
    /// A holder of a clustered disk answers reads from its metacache.
    ClusteredUsesMetacache = "clustered-uses-metacache",
    /// The sole holder of a clustered disk shares it without draining its write log.
    ShareLeavesLogOpen = "share-leaves-log-open",
    /// A clustered disk whose sole holder has gone is granted as shared, with its log still open.
    SharedGrantAfterSoleExpiry = "shared-grant-after-sole-expiry",
    /// A compare-and-write that waited for a change of mode becomes a plain write of the shared disk.
    RedoneUnderSharedAttachment = "redone-under-shared-attachment",
    /// A sole holder answers reads from its metacache while it waits for its shared attachment.
    SharingHolderUsesMetacache = "sharing-holder-uses-metacache",
    /// A shared holder is granted an exclusive attachment beside other holders.
    ExclusiveBesideOthers = "exclusive-beside-others",
    /// A snapshot of a clustered disk pauses only its first holder.
    SnapshotPausesOneHolder = "snapshot-pauses-one-holder",
    /// A change of reservations is answered before the disk's other holders enforce it.
    ReservationAnsweredEarly = "reservation-answered-early",
    /// A proxy that attaches a disk checks requests against the reservations that it knew before.
    ReservationNotReloaded = "reservation-not-reloaded",
    /// A grain dies with the first of the blocks that refer to it.
    GrainDiesEarly = "grain-dies-early",
    /// A pin does not keep its grains.
    PinnedGrainDies = "pinned-grain-dies",
    /// Members are not told of dead grains.
    TrimNotTold = "trim-not-told",
    /// A trim that arrives while its blob is copied marks the grains by their former numbers.
    TrimMarksShifted = "trim-marks-shifted",
    /// A grain that a store has dropped reads as zeros.
    TrimmedGrainReadsAsZeros = "trimmed-grain-reads-as-zeros",
    /// A leader keeps no purged entry for a follower that receives a snapshot.
    PurgedEntriesNotArchived = "purged-entries-not-archived",
    /// A row that is deleted while a split copies stays in the new shard.
    SplitKeepsDeletedRow = "split-keeps-deleted-row",
    /// What the entry that freezes a split has changed before is not copied.
    SplitMissesLastEntry = "split-misses-last-entry",
    /// A recovery calls a group complete of which only a minority has survived.
    MinorityCalledComplete = "minority-called-complete",
    /// A recovery takes a replica's state without the rest of its log.
    RecoveryIgnoresLog = "recovery-ignores-log",
    /// A recovery leaves out the blobs that a map lacks.
    RecoveryReplaysNothing = "recovery-replays-nothing",
    /// A recovery believes the map that a survivor holds a blob.
    RecoveryTrustsHolders = "recovery-trusts-holders",
    /// A store deletes blobs before a recovery is finished.
    HeldStoreDeletes = "held-store-deletes",
    /// A range that is marked as lost becomes a hole.
    LostRangeIsHole = "lost-range-is-hole",
    /// Rows that share bytes after a revert are each counted.
    SharedRowsCountedTwice = "shared-rows-counted-twice",
    /// The step that counts an older shard's rows makes no index of their history.
    OldHistoryNotIndexed = "old-history-not-indexed",
    /// A start believes a dead log that the start before it did not keep.
    OldDeadLogCounts = "old-dead-log-counts",
    /// Dead maps are written to their segments alone, though the pool has a dead log.
    DeadMapNotLogged = "dead-map-not-logged",
    /// A pool that returns while its node serves is used before any peer has judged it.
    ReturningPoolUnjudged = "returning-pool-unjudged",
    /// A pool is removed while containers have members in it.
    PoolRemovedUndrained = "pool-removed-undrained",
    /// A node replaces its first pool while the metadata has no majority without that pool.
    TakeoverWithoutMajority = "takeover-without-majority",
    /// Health ignores a metadata replica that does not vote.
    LostReplicaCalledReady = "lost-replica-called-ready",
    /// Connections between nodes do not check that full packets pass.
    PathsNotProbed = "paths-not-probed",
    /// A recovery skips the blobs that have lost grains.
    TrimmedBlobsNotReplayed = "trimmed-blobs-not-replayed",
    /// A recovery leaves the older data in place of a write that it cannot read.
    OutdatedRangeServed = "outdated-range-served",
    /// A recovery serves what a revert has undone, if the shard has missed that revert.
    MissedRevertServed = "missed-revert-served",
    /// A replay leaves the older data in place of the writes of a lost log record.
    LostRecordLeavesOldData = "lost-record-leaves-old-data",
    /// Preallocation zeroes only the chunks that a share knows to have stray blocks.
    PreallocationKeepsStrays = "preallocation-keeps-strays",
    /// A pool's directory is opened again without forgetting its former file system.
    DirectoriesRemembered = "directories-remembered",
    /// The data of a pool that an operator drains stays there.
    PoolDrainIgnored = "pool-drain-ignored",
    /// A member that answers after the quorum counts as a holder, whatever it says.
    LateRefusalCounts = "late-refusal-counts",
    /// One blob's outcome is answered for all that share its request.
    FirstBlobAnswersForAll = "first-blob-answers-for-all",
    /// A share's transaction may overtake the one before it.
    ShareTransactionOvertakes = "share-transaction-overtakes",
    /// A direct write is acknowledged by the sync that ran beside it.
    OverlappedWriteNotSynced = "overlapped-write-not-synced",
    /// A share's holder runs a request that its gateway has given up, after a later one.
    AbandonedForwardRuns = "abandoned-forward-runs",
    /// A share's holder accepts the changes of a client's former NFSv4 session.
    FormerSessionNotFenced = "former-session-not-fenced",
    /// Drained writes leave the overlay before the write log says that they are drained.
    BypassBeforePosition = "bypass-before-position",
    /// A write log is trimmed past writes whose drain has not ended.
    LogTrimmedBeforeCommit = "log-trimmed-before-commit",
    /// A write is logged before its container is fenced.
    LoggedBeforeFence = "logged-before-fence",
    /// A replay does not ask again whether its log is still open.
    ClosedLogReplayed = "closed-log-replayed",
    /// A holder serves before the earlier write log is replayed.
    ServedBeforeReplay = "served-before-replay",
    /// A pause for a snapshot does not drain the write log.
    PauseLeavesLogOpen = "pause-leaves-log-open",
    /// A write log is closed without raising its mark, so a reopened log has the former one's blobs.
    LogReopensBelowMark = "log-reopens-below-mark",
    /// A replay also drains the containers that a broken write log has released.
    ReleasedContainerReplayed = "released-container-replayed",
    /// A log that a recovery found on a stale store is replayed over newer writes.
    StaleLogReplayed = "stale-log-replayed",
    /// A merge of sorted runs drops tombstones before they reach the oldest run.
    TombstoneDroppedEarly = "tombstone-dropped-early",
    /// The import of a state in redb leaves out the rest of a commit in steps.
    ImportSkipsRedo = "import-skips-redo",
    /// The import of a state in redb leaves out the pages that only its page log has.
    ImportSkipsPageLog = "import-skips-page-log",
    /// The import of a state in redb removes the old files before the copy is durable.
    ImportRemovesEarly = "import-removes-early",
    /// The index of changed blocks leaves out discards.
    DiscardNotIndexed = "discard-not-indexed",
    /// A diff trusts the index of changed blocks for a snapshot that is older than the index.
    OldSnapshotTakenForIndexed = "old-snapshot-taken-for-indexed",
    /// A trimmed copy of a compressed unit keeps the lengths of its dropped grains.
    TrimKeepsGrainLength = "trim-keeps-grain-length",
    /// A segment file is reused before its old contents are durably disowned.
    SpareRenamedEarly = "spare-renamed-early",
    /// A coded blob is committed when k members have acknowledged it, and counted as held by all.
    StripeCommittedEarly = "stripe-committed-early",
    /// The dead grains of a coded blob are trimmed, though they are needed to decode the live ones.
    FragmentTrimmed = "fragment-trimmed",
    /// A member of a companion can take another position, and its fragments count for that one.
    MemberChangesPosition = "member-changes-position",
    /// A member of a companion leaves before its successor has its fragments.
    FragmentRetiredEarly = "fragment-retired-early",
    /// A decoded unit is not checked against its digest.
    DecodeUnchecked = "decode-unchecked",
    /// A forced promotion does not revert the disks that an open round has changed.
    PromotionKeepsPartialRound = "promotion-keeps-partial-round",
    /// A planned promotion proceeds although the secondary lacks the final point.
    HandoverBeforeFinalPoint = "handover-before-final-point",
    /// A mirror's primary keeps only its newest point.
    CommonPointDeleted = "common-point-deleted",
    /// A mirror's round leaves out the ranges that were zeroed.
    RoundSkipsZeroedRanges = "round-skips-zeroed-ranges",
    /// A resync does not revert the disks to the common point.
    ResyncWithoutRevert = "resync-without-revert",
    /// A standby that leaves its mirror keeps what an open round has written to it.
    RemovalKeepsPartialRound = "removal-keeps-partial-round",
    /// A secondary takes a new member for the removed member whose number it has.
    MembersMatchedByNumber = "members-matched-by-number",
    /// A round shrinks a protected standby.
    RoundIgnoresGuard = "round-ignores-guard",
    /// A round may fill the secondary's pools to the end.
    RoundTakesLastRoom = "round-takes-last-room",
    /// A primary counts the lag from its newest point, which the secondary may lack.
    LagCountsUnsentPoint = "lag-counts-unsent-point",
    /// A claim whose attachment was lost attaches the disk again, and goes on writing.
    ClaimOutlivesAttachment = "claim-outlives-attachment",
    /// A host gets a second optimized NVMe controller at one node while its first is still open.
    NvmeSecondPathOptimized = "nvme-second-path-optimized",
    /// A host's next NVMe controller serves before the writes of its closed one have ended.
    NvmeSuccessorOvertakes = "nvme-successor-overtakes",
    /// An NVMe controller that has got a claim serves commands before its host has been told.
    NvmeUnannouncedPathServes = "nvme-unannounced-path-serves",
    /// An NVMe controller stays open after its disk was masked from the host.
    NvmeMaskCheckedOnce = "nvme-mask-checked-once",
    /// NVMe write data with a wrong digest is stored.
    NvmeDataDigestUnchecked = "nvme-data-digest-unchecked",
    /// An event is stored in a transaction of its own, after that of its change.
    EventStoredAfterChange = "event-stored-after-change",
    /// An event is removed from the queue although its destination refused it.
    RefusedEventRemoved = "refused-event-removed",
    /// The events of one key are posted at the same time.
    EventsOfKeyOvertake = "events-of-key-overtake",
    /// A new holder does not look for the events that an earlier one left.
    QueuedEventsForgotten = "queued-events-forgotten",
    /// A session policy takes the place of its key's limits instead of narrowing them.
    SessionPolicyWidens = "session-policy-widens",
    /// Swift does not check a key's limits for the segments of a large object.
    SegmentsEscapeKeyLimits = "segments-escape-key-limits",
    /// A delayed rename is applied after a later one.
    StaleRenameApplied = "stale-rename-applied",
    /// The hosts of a renamed disk may reconnect when it takes its former name again.
    RenameBarsNobody = "rename-bars-nobody",
    /// A renamed disk stays in its tenant's list under its former name.
    RenameKeepsTenantIndex = "rename-keeps-tenant-index",
    /// A holder hands its disk over to a node at which one of its hosts has no session.
    HandOverStrandsHost = "hand-over-strands-host",
    /// A node that was handed a disk and could not keep it asks for it again without a pause.
    HandOverWithoutBackoff = "hand-over-without-backoff",
    /// A fill of an import or a restore is written even after its disk was completed.
    FillAfterCompletion = "fill-after-completion",
    /// A disk is completed although its holders keep the grants under which they took fills.
    CompletionKeepsGrants = "completion-keeps-grants",
    /// A delayed shrink zeroes what it cut off, although another node has finished that.
    FinishedShrinkClears = "finished-shrink-clears",
    /// An NBD connection writes although another node has held the disk since it opened.
    NbdEntersWithoutProof = "nbd-enters-without-proof",
    /// An iSCSI session writes under a new attachment before its initiator has answered a NOP-In.
    IscsiEntersWithoutEcho = "iscsi-enters-without-echo",
    /// A node that has only read the disk ends the proofs of other nodes' NBD connections.
    ReaderEndsProof = "reader-ends-proof",
    /// A node that cannot reach the root keeps the connections whose commands wait.
    CutOffNodeKeepsHosts = "cut-off-node-keeps-hosts",
    /// After the cluster's time has stepped back, a schedule waits until the time has caught up.
    ScheduleWaitsForClock = "schedule-waits-for-clock",
    /// The data of a deleted disk is coded only if its fragments suit that disk's placement rule.
    DeletedRuleBlocksCoding = "deleted-rule-blocks-coding",
    /// Health and maintenance overlook a node that is alone in one of a disk's two failure domains.
    LoneNodeMayStop = "lone-node-may-stop",
    /// Placement and erasure coding take a node in maintenance for one that stays up.
    PlacementIgnoresMaintenance = "placement-ignores-maintenance",
    /// A maintenance stands although data was placed on its node between the check and the grant.
    MaintenanceNotConfirmed = "maintenance-not-confirmed",
    /// A disk's report goes by the node's cached view, which may lack the last change of its policy.
    ReportByCachedView = "report-by-cached-view",
    /// After the cluster's time has stepped back, a scheduled backup waits until it has caught up.
    BackupWaitsForClock = "backup-waits-for-clock",
    /// A relocation stops at a blob whose holders are down, instead of skipping it.
    MoveWaitsForDeadHolder = "move-waits-for-dead-holder",
    /// A conversion rewrites the small coded blobs beside an unreadable one in every pass.
    SmallBlobsRecodedForEver = "small-blobs-recoded-for-ever",
    /// A mirror's secondary has zeros where the primary's data is unreadable.
    MirrorZeroesUnreadable = "mirror-zeroes-unreadable",
    /// A fill that can never finish counts against its store's limits.
    StuckFillCounts = "stuck-fill-counts",
    /// The check of a blob in an extent reads the page cache.
    BlobCheckReadsCache = "blob-check-reads-cache",
    /// A scrub checks blobs, and nothing that a start needs to find them.
    ScrubSkipsStructures = "scrub-skips-structures",
    /// The fastest erasure kernel is used although it has failed its self-test.
    FailedKernelUsed = "failed-kernel-used",
    /// The scrub of a sorted file reads its tables through the page cache.
    StateScrubReadsCache = "state-scrub-reads-cache",
    /// A replica with a damaged state retires although its vote and log are intact.
    DamagedStateRetires = "damaged-state-retires",
    /// A damaged state is replaced by that of a peer which lacks entries that the own log has purged.
    StaleStateTaken = "stale-state-taken",
    /// A replica keeps log entries that conflict with the state that it copies from a peer.
    RepairKeepsConflicts = "repair-keeps-conflicts",
    /// A maintenance is granted although another node does not answer the check.
    SilentNodeCounted = "silent-node-counted",
    /// A maintenance is granted although a voter on another node is far behind.
    LaggingVoterCounted = "lagging-voter-counted",
    /// The checks of a maintenance and a removal count on a node that is down.
    DownNodeCounted = "down-node-counted",
    /// The checks of a maintenance and a removal count on a member for blobs that it lacks.
    MissingCopyCounted = "missing-copy-counted",
    /// A learner becomes a voter before it has the leader's log.
    LaggingLearnerPromoted = "lagging-learner-promoted",
    /// A follower acknowledges a snapshot without installing it.
    SnapshotOnlyAcknowledged = "snapshot-only-acknowledged",
    /// A read finds a grain in its unit as if no earlier grain had been dropped.
    DroppedGrainsNotSkipped = "dropped-grains-not-skipped",
    /// A name that is not cached counts as absent, even if other names of its directory are not cached.
    UncachedNameIsAbsent = "uncached-name-is-absent",
    /// The blob index forgets that an entry's payload is aligned.
    AlignmentNotIndexed = "alignment-not-indexed",
}
