//! The codec of messages and stored values: round trips, refusals, and golden vectors.
//!
//! Each feature level has a file in `golden/`. Together they hold, for every enveloped kind and every
//! variant below it, a value as Rust prints it and the bytes that it must have for ever. A change of an
//! encoding fails here before it can meet bytes that were written by an older build.
//!
//! The files of released levels never change. After appending a variant or a kind, run the test once
//! with `HEDGEROW_GOLDEN=write`, which writes the file of the newest level again.

use std::fmt::{Debug, Write as _};

use hedgerow_proptests::{config, values};
use hedgerow_protocol::{
    AccessKeyRecord, AccessRules, AccountRecord, AdminReply, AdminRequest, AuditRecord,
    AuthorityRecord, BackupTargetRecord, BlobHeader, BucketConfig, BucketShape, BucketSummary,
    ClassRecord, ClientsRow, CodecError, CredentialRecord, DedicatedProxies, DiskAncestry,
    DiskLabels, DiskRecord, DiskReplication, ENCODED_BYTES_MAX, Envelope, GroupRecord, GroupReply,
    GroupRequest, HBlockReply, HBlockRequest, IdempotencyRecord, JoinTokenRecord, LogFetch,
    LogFetched, NodeRecord, NodeReply, NodeRequest, NodeStatus, ObjectRequest, ObjectResponse,
    OptionsRow, Placement, QuietAnswers, QuietOffers, RecordRow, RemovedNode, RevocationList,
    RootBatch, RootOutcome, SecurityReport, SettingsRow, ShardBatch, ShardOutcome, ShardTable,
    SnapshotRecord, SplitRecord, StoreStatus, TaskRecord, TenancyReport, TenantRecord, TokenRecord,
    Topology, WebhookRecord, decode, encode,
};
use proptest::prelude::*;

/// Does the same to every enveloped type. A new one must be named here: [`kinds_are_complete`]
/// compares with the list in `docs/format/envelope.md`.
macro_rules! for_each_kind {
    ($action:ident $(, $argument:expr)*) => {
        // Small ones first: a variant is shown by the first kind that has it.
        for_each_kind!(@ $action ($($argument),*)
            BlobHeader, Placement, GroupRecord, NodeRecord, DiskRecord, ShardTable, SplitRecord, Topology,
            hedgerow_protocol::MirrorPulled, hedgerow_protocol::MirrorPull,
            ShardBatch, Vec<ShardOutcome>, RootBatch, Vec<RootOutcome>, HBlockRequest, HBlockReply,
            NodeRequest, NodeReply, AdminRequest, AdminReply, GroupRequest, GroupReply, LogFetch,
            LogFetched, QuietOffers, QuietAnswers, OptionsRow, ClientsRow, SettingsRow,
            NodeStatus, StoreStatus, RemovedNode, DiskReplication, RecordRow, TokenRecord, AuditRecord,
            TaskRecord, IdempotencyRecord, AccessRules, DedicatedProxies, TenantRecord,
            ClassRecord, DiskLabels, TenancyReport, AuthorityRecord, JoinTokenRecord,
            CredentialRecord, RevocationList, SecurityReport, WebhookRecord, SnapshotRecord,
            DiskAncestry, BackupTargetRecord, BucketShape, BucketConfig, AccessKeyRecord,
            AccountRecord, BucketSummary, hedgerow_protocol::KeyRing,
            hedgerow_protocol::LockStatus,
            hedgerow_protocol::TierSettings, hedgerow_protocol::TierUsage,
            hedgerow_protocol::PoolFlashReport, hedgerow_protocol::ClientCacheReport,
            hedgerow_protocol::SavedMapPage, hedgerow_protocol::SavedMapList,
            hedgerow_protocol::Rotation, hedgerow_protocol::PoolSpace,
            hedgerow_protocol::Condition, hedgerow_protocol::ClusterConditions,
            hedgerow_protocol::SecretsKeyRecord, hedgerow_protocol::SecretsReport,
            hedgerow_protocol::ServicesEdit, hedgerow_protocol::Sharing,
            hedgerow_protocol::Manifest, hedgerow_protocol::ClockReport,
            hedgerow_protocol::SharedCopies, hedgerow_protocol::FaultySources,
            hedgerow_protocol::PairRecord, hedgerow_protocol::PairConnections,
            hedgerow_protocol::ShareShape, hedgerow_protocol::ShareTotals,
            hedgerow_protocol::ExportRanges,
            hedgerow_protocol::ExportRules, hedgerow_protocol::ShareEdit,
            hedgerow_protocol::ShareSummary,
            hedgerow_protocol::ReservationStatus, hedgerow_protocol::ReservationRow,
            hedgerow_protocol::PortalRecord, hedgerow_protocol::ScsiOptions,
            hedgerow_protocol::ScsiEdit, hedgerow_protocol::PeriodicScrub,
            hedgerow_protocol::CatchingUp, hedgerow_protocol::PoolChanges,
            hedgerow_protocol::RecoveryRecord, hedgerow_protocol::RecoveryReport,
            hedgerow_protocol::DumpPage, hedgerow_protocol::BackupScheduleRecord,
            hedgerow_protocol::BackupJobRecord, hedgerow_protocol::BackupHealth,
            hedgerow_protocol::BackupFault,
            hedgerow_protocol::ShareForward, hedgerow_protocol::ShareForwardReply,
            hedgerow_protocol::HistorySample, hedgerow_protocol::SpaceTrend,
            hedgerow_protocol::HostReport, hedgerow_protocol::MetadataScrub,
            ObjectRequest, ObjectResponse, hedgerow_protocol::WorkPeriods,
            hedgerow_protocol::UnrepairableBlobs,
            hedgerow_protocol::CorruptBlobs, hedgerow_protocol::MissingWrites,
            hedgerow_protocol::RowRecords, hedgerow_protocol::CodedUsage,
            hedgerow_protocol::ErasureEdit, hedgerow_protocol::MirrorRecord,
            hedgerow_protocol::Mirrored, hedgerow_protocol::RowChanges,
            hedgerow_protocol::PeerRecord, hedgerow_protocol::PeerTicket,
            hedgerow_protocol::PeerCall, hedgerow_protocol::PeerAnswer,
            hedgerow_protocol::KeyLimits, hedgerow_protocol::DestinationRecord,
            hedgerow_protocol::MemberSettings, hedgerow_protocol::Membership,
            hedgerow_protocol::MemberIdentity, hedgerow_protocol::LeftOut,
            hedgerow_protocol::AlertRecord, hedgerow_protocol::SilenceRecord,
            hedgerow_protocol::Suspension, hedgerow_protocol::IssuedList,
            hedgerow_protocol::Expiries,
            hedgerow_protocol::HostLogins, hedgerow_protocol::HostLoginsEdit,
            hedgerow_protocol::HostCertificateRecord, hedgerow_protocol::TrashRecord,
            hedgerow_protocol::KeepTiers, hedgerow_protocol::TenantTerms,
            hedgerow_protocol::TermsEdit, hedgerow_protocol::OwnerTerms,
            hedgerow_protocol::TenantCountsList, hedgerow_protocol::UsageMonth,
            hedgerow_protocol::PendingUsage, hedgerow_protocol::Reporters,
            hedgerow_protocol::UsageSamples, hedgerow_protocol::UnsentUsage)
    };
    (@ $action:ident $arguments:tt $($type:ty),+) => {
        $(for_each_kind!(# $action $arguments $type);)+
    };
    (# $action:ident ($($argument:expr),*) $type:ty) => {
        $action::<$type>($($argument),*)
    };
}

fn short_name<T>() -> String {
    let whole = std::any::type_name::<T>();
    let mut name = String::new();
    for part in whole.split_inclusive(['<', '>']) {
        name.push_str(part.rsplit("::").next().unwrap_or(part));
    }
    name
}

fn bytes_of(hexadecimal: &str) -> Vec<u8> {
    hex::decode(hexadecimal).expect("vectors are hexadecimal")
}

fn round_trip<T: Envelope + PartialEq + Debug>(words: &[u64]) {
    let value: T = values::draw(words);
    let bytes = encode(&value);
    assert_eq!(decode::<T>(&bytes).as_ref(), Ok(&value));
    assert_eq!(bytes[..2], T::KIND.to_le_bytes());
    assert_eq!(bytes[2..4], T::VERSION.to_le_bytes());
}

/// Nothing may follow, nothing may be missing, and it may be taken for no other kind and for no
/// version that this build does not know.
fn refusals<T: Envelope + PartialEq + Debug>(words: &[u64], extra: &[u8], cut: usize) {
    let bytes = encode(&values::draw::<T>(words)).to_vec();
    let malformed = |bytes: &[u8]| {
        let answer = decode::<T>(bytes);
        assert!(
            matches!(answer, Err(CodecError::Malformed { kind, .. }) if kind == T::KIND),
            "{} of {bytes:02x?}: {answer:?}",
            short_name::<T>()
        );
    };
    malformed(&[&bytes[..], extra].concat());
    malformed(&bytes[..cut % bytes.len()]);

    let mut newer = bytes.clone();
    let version = T::VERSION + 1 + u16::from(extra[0]);
    newer[2..4].copy_from_slice(&version.to_le_bytes());
    let too_new = CodecError::TooNew {
        kind: T::KIND,
        found: version,
        supported: T::VERSION,
    };
    assert_eq!(decode::<T>(&newer), Err(too_new));

    let mut other = bytes;
    other[0] ^= 0x80;
    let found = u16::from_le_bytes([other[0], other[1]]);
    let wrong = CodecError::WrongKind {
        expected: T::KIND,
        found,
    };
    assert_eq!(decode::<T>(&other), Err(wrong));
}

/// Arbitrary bytes are refused, or they are one way to write a value.
fn arbitrary<T: Envelope + PartialEq + Debug>(body: &[u8]) {
    let mut bytes = T::KIND.to_le_bytes().to_vec();
    bytes.extend_from_slice(&T::VERSION.to_le_bytes());
    bytes.extend_from_slice(body);
    let Ok(value) = decode::<T>(&bytes) else {
        return;
    };
    assert_eq!(decode::<T>(&encode(&value)).as_ref(), Ok(&value));
}

/// As [`arbitrary`], from a value of which some bytes were changed: that gets deeper.
fn changed<T: Envelope + PartialEq + Debug>(words: &[u64], changes: &[(usize, u8)]) {
    let mut bytes = encode(&values::draw::<T>(words)).to_vec();
    for (at, change) in changes {
        let length = bytes.len();
        bytes[at % length] ^= change;
    }
    if let Some(body) = bytes.get(4..) {
        arbitrary::<T>(body);
    }
}

proptest! {
    #![proptest_config(config(600))]

    #[test]
    fn every_kind_survives_its_encoding(words in prop::collection::vec(any::<u64>(), 0..160)) {
        for_each_kind!(round_trip, &words);
    }

    #[test]
    fn bytes_too_many_or_too_few_and_foreign_envelopes_are_refused(
        words in prop::collection::vec(any::<u64>(), 0..80),
        extra in prop::collection::vec(any::<u8>(), 1..8),
        cut in any::<usize>(),
    ) {
        for_each_kind!(refusals, &words, &extra, cut);
    }

    #[test]
    fn arbitrary_bytes_are_refused_or_are_a_value(
        body in prop::collection::vec(prop_oneof![0_u8..12, any::<u8>()], 0..96),
    ) {
        for_each_kind!(arbitrary, &body);
    }

    #[test]
    fn changed_bytes_are_refused_or_are_a_value(
        words in prop::collection::vec(any::<u64>(), 0..80),
        changes in prop::collection::vec((any::<usize>(), any::<u8>()), 1..6),
    ) {
        for_each_kind!(changed, &words, &changes);
    }
}

/// A length that claims more than the limit is refused before memory is set aside for it.
#[test]
fn claimed_lengths_beyond_the_limit_are_refused() {
    for claim in [ENCODED_BYTES_MAX as u64, u64::MAX >> 1, u64::MAX] {
        let mut bytes = ShardBatch::KIND.to_le_bytes().to_vec();
        bytes.extend_from_slice(&ShardBatch::VERSION.to_le_bytes());
        bytes.push(253); // A length of 64 bits follows.
        bytes.extend_from_slice(&claim.to_le_bytes());
        assert!(
            matches!(
                decode::<ShardBatch>(&bytes),
                Err(CodecError::Malformed { .. })
            ),
            "{claim}"
        );
    }
}

/// The vectors of released feature levels.
const RELEASED: &[&str] = &[
    include_str!("../../golden/envelopes.txt"),
    include_str!("../../golden/envelopes-2.txt"),
    include_str!("../../golden/envelopes-3.txt"),
    include_str!("../../golden/envelopes-4.txt"),
    include_str!("../../golden/envelopes-5.txt"),
    include_str!("../../golden/envelopes-6.txt"),
    include_str!("../../golden/envelopes-7.txt"),
    include_str!("../../golden/envelopes-8.txt"),
    include_str!("../../golden/envelopes-9.txt"),
    include_str!("../../golden/envelopes-10.txt"),
    include_str!("../../golden/envelopes-11.txt"),
    include_str!("../../golden/envelopes-12.txt"),
    include_str!("../../golden/envelopes-13.txt"),
    include_str!("../../golden/envelopes-14.txt"),
    include_str!("../../golden/envelopes-15.txt"),
    include_str!("../../golden/envelopes-16.txt"),
    include_str!("../../golden/envelopes-17.txt"),
    include_str!("../../golden/envelopes-18.txt"),
    include_str!("../../golden/envelopes-19.txt"),
    include_str!("../../golden/envelopes-20.txt"),
    include_str!("../../golden/envelopes-21.txt"),
    include_str!("../../golden/envelopes-22.txt"),
    include_str!("../../golden/envelopes-23.txt"),
    include_str!("../../golden/envelopes-24.txt"),
];
/// Those of the newest level.
const GOLDEN: &str = include_str!("../../golden/envelopes-25.txt");

const HEAD: &str = "\
# Golden vectors of the codec (docs/format/envelope.md). A value as Rust prints it, then its bytes.
# Made by codec_golden.rs with HEDGEROW_GOLDEN=write. Frozen once its feature level is released.
";

/// Leaves out what a released level already has.
fn write_vectors<T: Envelope + Debug>(exemplars: &mut values::Exemplars, text: &mut String) {
    let name = short_name::<T>();
    writeln!(text, "\n## kind {} version {} {name}", T::KIND, T::VERSION)
        .expect("writing to memory");
    let released: Vec<_> = RELEASED
        .iter()
        .flat_map(|file| vectors_of::<T>(file))
        .collect();
    for value in exemplars.of::<T>() {
        let written = hex::encode(encode(&value));
        if released.iter().all(|(_, known)| *known != written) {
            writeln!(text, "{value:?}\n{written}").expect("writing to memory");
        }
    }
}

/// The vectors of one kind as the file has them, in order.
fn vectors_of<T: Envelope>(file: &'static str) -> Vec<(&'static str, &'static str)> {
    let head = format!("## kind {} version {} ", T::KIND, T::VERSION);
    let lines = file.lines().skip_while(|line| !line.starts_with(&head));
    let own: Vec<&str> = lines.skip(1).take_while(|line| !line.is_empty()).collect();
    let (pairs, _) = own.as_chunks::<2>();
    pairs.iter().map(|&pair| pair.into()).collect()
}

/// The kinds with placeholders, and how the vectors of the removed variants begin.
const REMOVED: &[(&str, &[&str])] = &[
    (
        "AdminRequest",
        &[
            "CreateDisk",
            "ResizeDisk ",
            "DeleteDisk ",
            "StatusInFull",
            "Paths(Ports(",
        ],
    ),
    (
        "AdminReply",
        &[
            "StatusInFull(",
            "Paths(Ports(",
            "Scrub([NodeScrub { node: n00000000000000fc, name: \"text2\", answer: TooOld",
        ],
    ),
    ("NodeRequest", &["Table ", "Topology ", "News "]),
    ("NodeReply", &["Table(", "Topology(", "News "]),
    ("HBlockRequest", &["Fetch "]),
    ("HBlockReply", &["Blob("]),
    ("GroupRequest", &["Shard(Containers "]),
    ("GroupReply", &["Shard(Containers("]),
];

fn is_removed(kind: &str, printed: &str) -> bool {
    let body = printed
        .split_once("body: ")
        .filter(|_| kind == "GroupRequest");
    let body = body.map_or(printed, |(_, body)| body);
    let of_kind = REMOVED.iter().filter(|(name, _)| *name == kind);
    let mut starts = of_kind.flat_map(|(_, starts)| *starts);
    starts.any(|start| body.starts_with(start))
}

fn check_vectors<T: Envelope + Debug>() {
    let files = RELEASED.iter().chain([&GOLDEN]);
    let vectors: Vec<_> = files.flat_map(|file| vectors_of::<T>(file)).collect();
    let name = short_name::<T>();
    assert!(!vectors.is_empty(), "{name} has no golden vector");
    for (printed, written) in vectors {
        let bytes = bytes_of(written);
        if is_removed(&name, printed) {
            let refusal = decode::<T>(&bytes).expect_err(printed).to_string();
            assert!(refusal.contains("no longer supported"), "{refusal}");
            continue;
        }
        let value = decode::<T>(&bytes)
            .unwrap_or_else(|error| panic!("{name} no longer reads {printed}: {error}"));
        assert_eq!(
            format!("{value:?}"),
            printed,
            "{name} reads old bytes as another value"
        );
        assert_eq!(
            hex::encode(encode(&value)),
            written,
            "{name} writes {printed} otherwise"
        );
    }
}

#[test]
fn golden_vectors_are_read_and_written_as_ever() {
    for_each_kind!(check_vectors);
}

#[test]
fn every_kind_and_variant_has_a_golden_vector() {
    let mut exemplars = values::Exemplars::default();
    let mut text = String::from(HEAD);
    for_each_kind!(write_vectors, &mut exemplars, &mut text);
    if std::env::var("HEDGEROW_GOLDEN").as_deref() == Ok("write") {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/envelopes-25.txt");
        write_file(path, &text);
        return;
    }
    for (expected, found) in text.lines().zip(GOLDEN.lines()) {
        assert_eq!(found, expected, "see the head of this file");
    }
    assert_eq!(
        GOLDEN.lines().count(),
        text.lines().count(),
        "see the head of this file"
    );
}

#[expect(
    clippy::disallowed_methods,
    reason = "a developer asked for new vectors"
)]
fn write_file(path: &str, text: &str) {
    std::fs::write(path, text).expect("the golden vectors can be written");
}

/// The page that describes the envelope lists every kind with its version, and no other.
#[test]
fn the_format_page_names_every_kind() {
    const PAGE: &str = include_str!("../../../docs/format/envelope.md");
    fn row<T: Envelope>(rows: &mut Vec<String>) {
        rows.push(format!(
            "| {} | {} | `{}` |",
            T::KIND,
            T::VERSION,
            short_name::<T>()
        ));
    }
    let mut rows = Vec::new();
    for_each_kind!(row, &mut rows);
    for row in &rows {
        assert!(
            PAGE.contains(row.as_str()),
            "docs/format/envelope.md lacks {row}"
        );
    }
    let is_row = |line: &&str| line.starts_with("| ") && line[2..].starts_with(char::is_numeric);
    assert_eq!(PAGE.lines().filter(is_row).count(), rows.len());
}
