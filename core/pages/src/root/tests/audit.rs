//! The audit log: intent and outcome, retention, and pages.

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    AUDIT_ENTRIES_MAX, AUDIT_TEXT_BYTES_MAX, AuditCommand, AuditQuery, AuditRecord, AuditResult,
    Extensions, Role, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal,
};

use super::Root;

const TENANT: Role = Role::Tenant(TenantId(1));

fn entry(nonce: u64, actor: &str, role: Role) -> AuditRecord {
    AuditRecord {
        nonce,
        time: WallTime(0),
        actor: actor.into(),
        role,
        source: String::new(),
        action: "disk.delete".into(),
        target: format!("disk-{}", nonce % 2),
        parameters: String::new(),
        result: AuditResult::Pending,
        reason: String::new(),
        extensions: Extensions::default(),
    }
}

fn command(record: AuditRecord) -> RootCommand {
    RootCommand::Audit(AuditCommand::Record(Box::new(record)))
}

impl Root {
    fn audit(&mut self, record: AuditRecord) {
        assert_eq!(self.run(command(record)), RootOutcome::Done);
    }

    /// The entries of all pages.
    fn audited(&self, mut query: AuditQuery) -> Vec<(u64, AuditRecord)> {
        let mut entries = Vec::new();
        loop {
            let RootAnswer::Audit(page) = self.ask(&RootQuery::Audit(query.clone())) else {
                panic!("the audit log was asked for");
            };
            assert!(page.entries.len() <= query.limit as usize);
            entries.extend(page.entries);
            query.before = page.next;
            if page.next.is_none() {
                return entries;
            }
        }
    }
}

fn pages_of(limit: u32) -> AuditQuery {
    AuditQuery {
        limit,
        ..AuditQuery::default()
    }
}

#[test]
fn an_entry_gets_one_outcome_in_whatever_order_the_commands_arrive() {
    let intent = entry(7, "local", Role::Admin);
    let outcome = |result| AuditRecord {
        result,
        ..intent.clone()
    };
    let (done, refused) = (outcome(AuditResult::Done), outcome(AuditResult::Refused));
    for order in [
        [&intent, &intent, &done, &intent],
        [&done, &intent, &refused, &done],
    ] {
        let mut root = Root::ready();
        for record in order {
            root.audit(record.clone());
        }
        assert_eq!(root.audited(pages_of(10)), [(1, done.clone())]);
    }
}

#[test]
fn pages_are_newest_first_and_filtered() {
    let mut root = Root::ready();
    for nonce in 1..=6 {
        root.audit(match nonce % 3 {
            0 => entry(nonce, "token:acme", TENANT),
            _ => entry(nonce, "credential:ann", Role::Admin),
        });
    }
    let ids = |change: fn(&mut AuditQuery)| -> Vec<u64> {
        let mut query = pages_of(2);
        change(&mut query);
        root.audited(query).iter().map(|(id, _)| *id).collect()
    };
    assert_eq!(ids(|_| {}), [6, 5, 4, 3, 2, 1]);
    assert_eq!(ids(|query| query.before = Some(4)), [3, 2, 1]);
    assert_eq!(ids(|query| query.before = Some(0)), [0; 0]);
    assert_eq!(ids(|query| query.actor = Some("ann".into())), [5, 4, 2, 1]);
    assert_eq!(ids(|query| query.actor = Some("token:acme".into())), [6, 3]);
    assert_eq!(ids(|query| query.target = Some("disk-1".into())), [5, 3, 1]);
    assert_eq!(ids(|query| query.role = Some(TENANT)), [6, 3]);
    assert_eq!(ids(|query| query.set_action("delete")).len(), 6);
    assert_eq!(ids(|query| query.set_action("disk.del")), [0; 0]);
}

#[test]
fn a_flood_pushes_out_only_the_entries_of_its_own_group() {
    let other_tenant = Role::Tenant(TenantId(2));
    for (actor, role, victim) in [
        ("token:acme", TENANT, other_tenant),
        ("token:watch", Role::Viewer, TENANT),
        ("anonymous", Role::Admin, Role::Admin),
    ] {
        let mut root = Root::ready();
        root.audit(entry(0, "credential:ann", victim));
        let mut rows = 0;
        for nonce in 1..=AUDIT_ENTRIES_MAX + 2 {
            root.audit(entry(nonce, actor, role));
            if nonce == AUDIT_ENTRIES_MAX {
                rows = root.state.0.len();
            }
        }
        assert_eq!(root.state.0.len(), rows, "the state stops growing");
        let mut query = pages_of(10);
        query.before = Some(5);
        let oldest: Vec<u64> = root.audited(query).iter().map(|one| one.1.nonce).collect();
        assert_eq!(oldest, [3, 0]);
        let mut query = pages_of(10);
        query.actor = Some("ann".into());
        assert_eq!(
            root.audited(query).len(),
            1,
            "a filter reaches the oldest entry"
        );
    }
}

#[test]
fn an_oversized_entry_is_refused() {
    let mut record = entry(1, "local", Role::Admin);
    record.reason = "x".repeat(AUDIT_TEXT_BYTES_MAX + 1);
    let refusal = Root::ready().refused(command(record));
    assert!(matches!(refusal, RootRefusal::Invalid { .. }));
}
