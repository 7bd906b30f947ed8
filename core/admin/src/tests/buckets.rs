//! The alert for late events.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{ClusterConditions, Condition, ConditionCause};

use super::health::{healthy, judged};
use crate::conditions;

#[test]
fn late_events_are_not_reported_as_blocked_hosts() {
    let mut report = ClusterConditions::default();
    for number in 0..12 {
        let mut condition = Condition::new(ConditionCause::EVENTS, "n1", 40, "");
        condition.disk = Some((VirtualDiskId(number), format!("b{number}")));
        condition.is_critical = number == 0;
        report.conditions.push(condition);
    }
    let mut status = judged(healthy());
    conditions::apply(&report, &mut status);
    assert_eq!(status.alerts[0].id, "events_undelivered:b0");
    let texts = Vec::from_iter(conditions::findings(&status).into_iter().map(|it| it.1));
    assert!(texts[0].starts_with("bucket b0: the event queue is full, so changes are refused"));
    assert!(texts[1].starts_with("bucket b1: events wait for delivery"));
    assert!(texts[10].starts_with("events wait in 2 more buckets"));
    assert!(texts.iter().all(|text| !text.contains("hosts")));
}
