//! The mutants of how hosts log in and reach a gateway, of the trash, of rot, of recoveries,
//! of the migration, of aged disks, of getting data back and of tenants' terms.
//! They end the catalogue.

/// Declares the catalogue from the given mutants and these.
macro_rules! catalogue_with_hosts {
    ($($earlier:tt)+) => { super::declare::catalogue! {
        $($earlier)+
        /// An NVMe host that answers a challenge with Success2 counts as authenticated.
        NvmeReplySkipped = "nvme-reply-skipped",
        /// An I/O queue joins an authenticated NVMe controller without proving the secret.
        NvmeIoQueueUnauthenticated = "nvme-io-queue-unauthenticated",
        /// An NFS session that was created over TLS can be used without it.
        NfsSessionIgnoresTls = "nfs-session-ignores-tls",
        /// An NBD option that came in the clear still holds after the TLS handshake.
        NbdOptionOutlivesTls = "nbd-option-outlives-tls",
        /// The active proxy of a pair does not move the route back after a check finds it elsewhere.
        DivertedRouteKept = "diverted-route-kept",
        /// A route command's failed `move` counts as done.
        FailedMoveCountsAsDone = "failed-move-counts-as-done",
        /// A proxy that is no longer active goes on moving the route to itself.
        DeposedProxyMovesRoute = "deposed-proxy-moves-route",
        /// A proxy that has given up moving the route is ready again at once.
        RouteGiveUpForgotten = "route-give-up-forgotten",
        /// A new disk that names no host is open, although nobody has asked for that.
        NewDiskOpen = "new-disk-open",
        /// A disk that loses its last access rule is open to every host.
        LastRuleOpens = "last-rule-opens",
        /// An empty list lifts its limit from a disk that has another rule.
        EmptyListLiftsLimit = "empty-list-lifts-limit",
        /// An export takes calls from any source port, although it is not `insecure`.
        UnprivilegedPortAdmitted = "unprivileged-port-admitted",
        /// A gateway forwards a call without the client's source port.
        ForwardLosesPort = "forward-loses-port",
        /// A delayed deletion puts a disk that was undeleted back into the trash.
        StaleDeletionApplied = "stale-deletion-applied",
        /// A delayed purge destroys a disk that was undeleted and deleted again.
        StalePurgeApplied = "stale-purge-applied",
        /// A disk in the trash has no placement rules, so its lost copies are not made again.
        TrashNotHealed = "trash-not-healed",
        /// An undelete takes a tenant beyond its quota.
        QuotaIgnoredOnUndelete = "quota-ignored-on-undelete",
        /// A disk skips the trash if it has no snapshot, even if it was written.
        WrittenDiskSkipsTrash = "written-disk-skips-trash",
        /// An undelete admits the hosts that used the disk when it was deleted.
        UndeleteBarsNobody = "undelete-bars-nobody",
        /// A repair takes only a copy, or k fragments, without any damaged unit.
        RepairNeedsWholeCopy = "repair-needs-whole-copy",
        /// A repair decides by the page cache that a copy is intact.
        RepairTrustsCache = "repair-trusts-cache",
        /// Corrupt units are marked as lost although a member that may have them does not answer.
        SilentMemberCountsAsCorrupt = "silent-member-counts-as-corrupt",
        /// A whole blob is marked as lost because one of its units is corrupt.
        CorruptUnitLosesBlob = "corrupt-unit-loses-blob",
        /// A store keeps the names of its damaged copies only in memory.
        FindingsNotStored = "findings-not-stored",
        /// A store that starts knows its damaged copies, but not which of them are beyond repair.
        StartForgetsCorruptUnits = "start-forgets-corrupt-units",
        /// A drain commits a block's older data while a newer write to the block is being logged.
        DrainPassesLoggedWrite = "drain-passes-logged-write",
        /// A merge joins versions above the floor of a logged write that is not drained yet.
        MergePassesLoggedWrite = "merge-passes-logged-write",
        /// A zeroing does not wait for the logged writes to the other blocks of its container.
        ZeroingPassesLoggedWrite = "zeroing-passes-logged-write",
        /// A replay takes a block whose hole has vanished for one that was never written.
        VanishedHoleForgotten = "vanished-hole-forgotten",
        /// A replay after a recovery skips the drained writes, although the map may have lost them.
        LostDrainNotReplayed = "lost-drain-not-replayed",
        /// A node starts its roles although the cluster is below feature level 24.
        GateOpensEarly = "gate-opens-early",
        /// A migration raises the level although a node does not know feature level 24.
        MigrationIgnoresOlderNode = "migration-ignores-older-node",
        /// A migration goes on to the newest feature level, which only an operator may choose.
        MigrationOvershoots = "migration-overshoots",
        /// A large rewrite goes through the journal, and so is written twice.
        RewriteIsJournaled = "rewrite-is-journaled",
        /// A window on flash is merged as early as one on a hard disk.
        FlashMergedEarly = "flash-merged-early",
        /// A large blob that a commit has freed waits for the next round of COLLECT.
        FreedNameWaits = "freed-name-waits",
        /// The journal counts as used space.
        JournalCountsAsUsed = "journal-counts-as-used",
        /// A store takes a blob of a write log although it has no room to drain its logs.
        LogOutgrowsDrain = "log-outgrows-drain",
        /// A move begins although it fills its pool past the limit.
        FillLimitIgnored = "fill-limit-ignored",
        /// A store tells a shard nothing of what other shards have on their way to it.
        OtherClaimsIgnored = "other-claims-ignored",
        /// A shard does not count the fills that it has begun against a pool's room.
        FillsNotClaimed = "fills-not-claimed",
        /// The fill limit holds back the rebuild of data that one more loss would destroy.
        LastCopyWaitsForRoom = "last-copy-waits-for-room",
        /// A shard that waits for room does not ask the stores again.
        RoomNotAskedAgain = "room-not-asked-again",
        /// A new connection may end one whose client has logged in.
        SessionDisplaced = "session-displaced",
        /// A new connection ends the oldest unproven one, whichever address has most.
        OldestOfAllDisplaced = "oldest-of-all-displaced",
        /// Requests that wait for speed limits may hold as much memory as any others.
        LimitedHoldsAll = "limited-holds-all",
        /// A piece of a transfer fails when it has waited too long for a speed limit.
        LimitCutsTransfer = "limit-cuts-transfer",
        /// A node gets only the changes that the root still has, although it has missed earlier ones.
        ListGapUnnoticed = "list-gap-unnoticed",
        /// A change of a disk's access rules is left out of the changes of the list.
        RuleChangeNotListed = "rule-change-not-listed",
        /// A node that is full of buckets or shares evicts one although another node has room.
        FullNodeEvicts = "full-node-evicts",
        /// The report on a clone does not look at its ancestors' containers.
        ReportOmitsAncestors = "report-omits-ancestors",
        /// The cleaner's copies lie among new writes.
        CopiesAmongFresh = "copies-among-fresh",
        /// The cleaner takes the emptiest segment, whatever its age.
        CleanerIgnoresAge = "cleaner-ignores-age",
        /// A start judges each unfinished segment by the note of the newest, whichever stream that is of.
        StreamsShareNote = "streams-share-note",
        /// The first page of each surviving blob counts as free.
        LivePageReused = "live-page-reused",
        /// Pages are reused while the segment that had them still exists.
        PagesReusedEarly = "pages-reused-early",
        /// A paged blob is acknowledged without a sync of its page file.
        PagesNotSynced = "pages-not-synced",
        /// A page file is removed with a segment, although that has a successor.
        PageFileRemovedEarly = "page-file-removed-early",
        /// Map entries are joined although a snapshot sees only one of them.
        JoinCrossesSnapshot = "join-crosses-snapshot",
        /// No map entries are joined that a snapshot sees.
        NoJoinUnderSnapshot = "no-join-under-snapshot",
        /// A snapshot that a tier keeps expires at its time.
        KeptSnapshotExpires = "kept-snapshot-expires",
        /// An expiry of backups ignores its tiers.
        BackupTiersIgnored = "backup-tiers-ignored",
        /// A read of a backup returns the zeros that stand for lost data.
        LostRangeServed = "lost-range-served",
        /// A rollback of a bucket takes a version that was written after its time.
        RollbackTakesLaterVersion = "rollback-takes-later-version",
        /// The root adds a report of usage again when it is repeated.
        UsageCountedTwice = "usage-counted-twice",
        /// A node that stops without a last report of usage leaves no gap.
        UsageGapUnnamed = "usage-gap-unnamed",
        /// The list of disks does not change when a tenant is suspended or gets a speed limit.
        TermsNotListed = "terms-not-listed",
        /// Every node is allotted the whole speed limit of a tenant.
        EveryNodeGetsWholeLimit = "every-node-gets-whole-limit",
        /// A confined tenant's clone keeps the settings of its parent.
        CloneEscapesClass = "clone-escapes-class",
    }};
}

pub(super) use catalogue_with_hosts;
