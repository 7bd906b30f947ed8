//! A mirror's lag and alerts, and the waits against a scripted node.

use hedgerow_env::{WallTime, WriterId};
use hedgerow_protocol::MirrorRole::{self, Demoted, Primary, Secondary};
use hedgerow_protocol::{
    AdminReply, AdminRequest, Extensions, MemberPosition, MirrorComparison, MirrorCursor,
    MirrorFault, MirrorHandover, MirrorPoint, MirrorRecord, MirrorReply, MirrorReport,
    MirrorRequest, MirrorSummary, PointId, RefusalKind,
};

use super::{NEW, cluster};
use crate::{Alert, ErrorCode, Mirror, MirrorGoal, Severity, mirror_alerts};

const REQUESTED: MirrorRole = Secondary(Some(MirrorHandover::Requested(PointId(1))));
const FINAL: MirrorRole = Demoted(Some(PointId(1)));

fn point(number: u64) -> MirrorPoint {
    MirrorPoint {
        id: PointId(number),
        name: format!("point-{number}"),
        watermark: WriterId(number),
        as_of: WallTime(0),
    }
}

/// A mirror with an interval of a minute, whose clusters both have one point of this age.
fn report(own: MirrorRole, peer: MirrorRole, age_ms: u64) -> MirrorReport {
    let mut record = MirrorRecord {
        name: "db".into(),
        peer: "fra".into(),
        every_ms: 60_000,
        role: own,
        points: vec![point(1)],
        ..MirrorRecord::default()
    };
    record.observed.peer = Some(MirrorSummary {
        role: peer,
        ..record.summary()
    });
    MirrorReport {
        record,
        now: WallTime(age_ms),
        held_bytes: Some(0),
        extensions: Extensions::default(),
    }
}

fn peer_of(report: &mut MirrorReport) -> &mut MirrorSummary {
    report.record.observed.peer.as_mut().unwrap()
}

fn cut_off(mut report: MirrorReport) -> MirrorReport {
    report.record.observed.link_fault = Some(MirrorFault {
        since: WallTime(0),
        message: "connection refused".into(),
    });
    report
}

fn listed(report: &MirrorReport) -> AdminReply {
    AdminReply::Mirrors(MirrorReply::Mirrors(vec![report.clone()]).into())
}

fn try_again() -> AdminReply {
    AdminReply::TryAgain("not now".into())
}

#[track_caller]
fn check(report: &MirrorReport, expected: &[&str]) -> Vec<Alert> {
    let alerts = mirror_alerts(&[Mirror::from(report)]);
    assert_eq!(
        Vec::from_iter(alerts.iter().map(|it| it.id.as_str())),
        expected
    );
    assert!(alerts.iter().all(|it| it.message.contains("`hedgerow ")));
    alerts
}

#[test]
fn the_lag_is_rounded_up_and_unknown_without_a_finished_point() {
    check(&report(Primary, Secondary(None), 180_000), &[]);
    let mut late = report(Primary, Secondary(None), 180_001);
    assert_eq!(Mirror::from(&late).lag_seconds, Some(181));
    check(&late, &["mirror_lagging:db"]);
    peer_of(&mut late).points.clear();
    late.now = WallTime(200_000);
    assert_eq!(Mirror::from(&late).lag_seconds, None);
    check(&late, &["mirror_unprotected:db"]);
    peer_of(&mut late).error = Some("the name db is taken".into());
    let alerts = check(&late, &["mirror_failing:db", "mirror_unprotected:db"]);
    assert!(alerts[0].message.contains("at fra: the name db is taken"));
}

#[test]
fn an_absent_peer_is_named_once_and_only_the_primary_holds_space() {
    check(&cut_off(report(Primary, Secondary(None), 5000)), &[]);
    let absent = |own, peer| MirrorReport {
        held_bytes: None,
        ..cut_off(report(own, peer, 200_000))
    };
    let expected = [
        "peer_silent:fra",
        "mirror_lagging:db",
        "mirror_holds_space:db",
    ];
    check(&absent(Primary, Secondary(None)), &expected);
    check(&absent(Secondary(None), Primary), &expected[..2]);
    let numbered = |number: u32| {
        let mut mirror = Mirror::from(&absent(Secondary(None), Primary));
        mirror.name = number.to_string();
        mirror
    };
    let alerts = mirror_alerts(&Vec::from_iter((0..40).map(numbered)));
    assert_eq!(alerts.len(), 1 + 32 + 1);
    assert!(alerts[33].message.starts_with("likewise 8 more"));
}

#[test]
fn a_stopped_mirror_says_what_to_run_and_where() {
    let both = report(Primary, Primary, 0);
    assert_eq!(
        check(&both, &["mirror_split_brain:db"])[0].severity,
        Severity::Critical
    );
    let forced = check(&cut_off(both), &["mirror_split_brain:db"]);
    assert!(
        forced[0]
            .message
            .contains("fra was a primary when last seen")
    );
    check(&report(FINAL, Secondary(None), 5000), &[]);
    for (own, peer, next) in [
        (FINAL, Secondary(None), "promote db` at fra"),
        (Secondary(None), FINAL, "promote db` here"),
        (FINAL, Primary, "resync db` here"),
        (Primary, FINAL, "resync db` at fra"),
    ] {
        let alerts = check(&report(own, peer, 90_000), &["mirror_stopped:db"]);
        assert!(alerts[0].message.contains(next), "{alerts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_listing_does_not_say_that_there_are_no_mirrors() {
    let refusal = AdminReply::RefusedWithCode {
        kind: RefusalKind::NEEDS_UPGRADE,
        message: String::new(),
    };
    let (client, _) = cluster(vec![(NEW, vec![refusal, try_again()])]).await;
    for code in [ErrorCode::NeedsUpgrade, ErrorCode::Unavailable] {
        assert_eq!(client.list_mirrors().await.unwrap_err().code, code);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sync_waits_for_its_own_point() {
    let mut taken = report(Primary, Secondary(None), 0);
    taken.record.points.push(point(2));
    let mut copied = taken.clone();
    peer_of(&mut copied).points = vec![PointId(2)];
    let replies = vec![listed(&taken), try_again(), listed(&copied)];
    let (client, _) = cluster(vec![(NEW, replies)]).await;
    let waiting = client.await_mirror(Mirror::from(&taken), MirrorGoal::Copied, |_| {});
    assert_eq!(waiting.await.unwrap().point.unwrap(), "point-2");
}

#[tokio::test(start_paused = true)]
async fn a_resync_waits_for_a_new_point() {
    let mut reverted = report(Secondary(None), Primary, 5000);
    let mut copied = reverted.clone();
    reverted.record.contents.is_resyncing = true;
    copied.record.points = vec![point(2)];
    let (client, _) = cluster(vec![(NEW, vec![listed(&reverted), listed(&copied)])]).await;
    let waiting = client.await_mirror(Mirror::from(&reverted), MirrorGoal::Resynced, |_| {});
    assert_eq!(waiting.await.unwrap().point.unwrap(), "point-2");
}

#[tokio::test(start_paused = true)]
async fn a_promotion_is_repeated_with_the_revision_just_listed() {
    let copying = report(Secondary(None), Demoted(Some(PointId(2))), 0);
    let mut ready = report(Secondary(None), FINAL, 0);
    ready.record.revision = 7;
    let requested = report(REQUESTED, FINAL, 0);
    let replies = vec![
        try_again(),
        listed(&copying),
        listed(&ready),
        listed(&requested),
    ];
    let (client, asked) = cluster(vec![(NEW, replies)]).await;
    let promoting = client.request_promotion(Mirror::from(&copying), |_| {});
    assert_eq!(promoting.await.unwrap().state, "promoting");
    let Some(AdminRequest::Mirrors(last)) = asked.lock().unwrap().pop() else {
        panic!("another request was sent");
    };
    assert!(matches!(*last, MirrorRequest::Change { revision: 7, .. }));
}

#[tokio::test(start_paused = true)]
async fn a_handover_that_does_not_move_ends_with_its_cause() {
    let requested = report(REQUESTED, FINAL, 0);
    for (stuck, cause, is_pending) in [
        (cut_off(requested.clone()), "connection refused", true),
        (requested.clone(), "nothing has moved", true),
        (report(Secondary(None), Primary, 0), "withdrawn", false),
    ] {
        let (client, _) = cluster(vec![(NEW, vec![listed(&stuck); 500])]).await;
        let waiting = client.await_mirror(Mirror::from(&requested), MirrorGoal::Serving, |_| {});
        let message = waiting.await.unwrap_err().message;
        assert!(message.contains(cause), "{message}");
        assert_eq!(message.contains("stays pending"), is_pending);
    }
}

#[tokio::test(start_paused = true)]
async fn a_comparison_resumes_at_its_cursor_and_keeps_every_difference() {
    let part = |next| {
        let differences = vec!["differs".to_owned()];
        let part = MirrorComparison {
            bytes: 512,
            rows: 1,
            differences,
            next,
        };
        AdminReply::Mirrors(MirrorReply::Compared(part).into())
    };
    for position in [
        MemberPosition::Start,
        MemberPosition::Blocks(512),
        MemberPosition::Rows(3, Vec::new()),
        MemberPosition::Rows(3, b"a-b".to_vec()),
    ] {
        let from = MirrorCursor {
            member: 1,
            position,
        };
        let replies = vec![part(Some(from.clone())), try_again(), part(None)];
        let (client, asked) = cluster(vec![(NEW, replies)]).await;
        let sum = client.verify_mirror("db", |_| {}).await.unwrap();
        assert_eq!((sum.bytes, sum.rows, sum.differences.len()), (1024, 2, 2));
        let wrong = client.compare_mirror("db", Some("1-x")).await;
        assert_eq!(wrong.unwrap_err().code, ErrorCode::Invalid);
        let last = MirrorRequest::Verify {
            name: "db".into(),
            from,
        };
        assert_eq!(asked.lock().unwrap()[2], AdminRequest::Mirrors(last.into()));
    }
}

/// A primary with a new point, whose peer has left out `a`.
fn leaving_out() -> MirrorReport {
    let mut taken = report(Primary, Secondary(None), 0);
    taken.record.points.push(point(2));
    let peer = peer_of(&mut taken);
    peer.error = Some("a has no room".into());
    (peer.extensions).set(hedgerow_protocol::TAG_ONLY_LEAVES_OUT, Vec::new());
    taken
}

#[tokio::test(start_paused = true)]
async fn a_left_out_disk_does_not_cut_a_sync_short() {
    let (taken, mut copied) = (leaving_out(), leaving_out());
    peer_of(&mut copied).points = vec![PointId(2)];
    // A minute passes.
    let mut replies = Vec::from_iter((0..240).map(|_| listed(&taken)));
    replies.push(listed(&copied));
    let (client, _) = cluster(vec![(NEW, replies)]).await;
    let waiting = client.await_mirror(Mirror::from(&taken), MirrorGoal::Copied, |_| {});
    assert_eq!(waiting.await.unwrap().point.unwrap(), "point-2");
}

#[tokio::test(start_paused = true)]
async fn an_addition_waits_for_its_own_refusal() {
    let mut added = leaving_out();
    // Marks the members as changed since the last point.
    added.record.add_members([]);
    let mut refused = added.clone();
    peer_of(&mut refused).error = Some("a has no room; b is taken".into());
    let (client, _) = cluster(vec![(NEW, vec![listed(&added), listed(&refused)])]).await;
    let waiting = client.await_mirror(Mirror::from(&added), MirrorGoal::MembersAccepted, |_| {});
    assert!(waiting.await.unwrap().error.unwrap().ends_with("taken"));
}
