//! Pairs of proxies: takeovers, planned failovers and membership.

use hedgerow_protocol::{
    Handover, PairCommand, PairConnections, PairHeartbeat, PairIntent, PairMember, PairStatus,
    ProxySession, RootCommand, RootOutcome, RootRefusal,
};

use super::{Root, attach, create, session};

fn heartbeat(session: ProxySession, intent: PairIntent) -> PairHeartbeat {
    PairHeartbeat {
        pair: "p".into(),
        address: [10, 0, 0, 50].into(),
        member: PairMember {
            session,
            lease_ms: 600,
            problem: None,
        },
        intent,
    }
}

fn command(beat: PairHeartbeat) -> RootCommand {
    RootCommand::Pair(PairCommand::Heartbeat(Box::new(beat)))
}

fn failover(epoch: u64) -> RootCommand {
    RootCommand::Pair(PairCommand::Failover {
        pair: "p".into(),
        epoch,
        is_wanted: true,
    })
}

fn resign(session: ProxySession) -> RootCommand {
    let pair = "p".into();
    RootCommand::Pair(PairCommand::Resign { pair, session })
}

impl Root {
    fn send(&mut self, beat: PairHeartbeat) -> (PairStatus, PairConnections) {
        match self.run(command(beat)) {
            RootOutcome::Pair(status, inherited) => (*status, inherited),
            other => panic!("expected a pair, got {other:?}"),
        }
    }

    fn beat(&mut self, session: ProxySession) -> PairStatus {
        self.send(heartbeat(session, PairIntent::StandBy)).0
    }
}

#[test]
fn a_takeover_needs_a_silent_lease_and_frees_the_disks() {
    let (mut root, one, two) = (Root::ready(), session(1, 1), session(2, 1));
    let disk = root.disk(create(1, "d"));
    assert!(root.beat(one).is_active(one));
    let ends = ["10.0.0.50:3260", "10.0.0.9:999"].map(|end| end.parse().unwrap());
    let connections = PairConnections(vec![ends.into()]);
    root.send(heartbeat(one, PairIntent::Serve(Some(connections.clone()))));
    let take_over = |seen: &PairStatus| {
        let (epoch, renewed_at) = (seen.record.epoch, seen.renewed_at(one));
        heartbeat(two, PairIntent::TakeOver { epoch, renewed_at })
    };
    let seen = root.beat(two);
    // An attach extends the holder's lease too.
    root.run(attach(&disk, one, 1));
    let (seen, _) = root.send(take_over(&seen));
    assert!(seen.is_active(one));

    let (status, inherited) = root.send(take_over(&seen));
    assert!(status.is_active(two));
    assert_eq!(inherited, connections);
    let granted = root.run(attach(&disk, two, 1));
    assert!(matches!(granted, RootOutcome::Granted(_)), "{granted:?}");
    let late = command(heartbeat(one, PairIntent::Serve(None)));
    assert_eq!(root.refused(late), RootRefusal::LeaseEnded);
    assert_eq!(root.refused(attach(&disk, one, 2)), RootRefusal::LeaseEnded);
}

#[test]
fn a_planned_failover_waits_for_the_standby_and_happens_once() {
    let (mut root, one, two) = (Root::ready(), session(1, 1), session(2, 1));
    let epoch = root.beat(one).record.epoch;
    let alone = root.refused(failover(epoch)).to_string();
    assert!(alone.contains("no standby"), "{alone}");
    root.beat(two);
    root.run(failover(epoch));
    assert_eq!(root.beat(one).record.handover, Handover::Requested);
    assert_eq!(root.beat(two).record.handover, Handover::Accepted);
    root.run(resign(one));
    root.beat(session(1, 2));
    root.run(failover(epoch));
    root.run(resign(one));
    let status = root.beat(session(1, 2));
    assert!(status.is_active(two));
    assert_eq!(status.record.handover, Handover::None);
}

#[test]
fn a_member_with_a_problem_takes_nothing_and_is_relieved() {
    let (mut root, one, two) = (Root::ready(), session(1, 1), session(2, 1));
    let ailing = |session| {
        let mut beat = heartbeat(session, PairIntent::StandBy);
        beat.member.problem = Some("the link is down".into());
        beat
    };
    assert_eq!(root.send(ailing(two)).0.record.active, None);
    root.beat(one);
    root.send(ailing(one));
    assert_eq!(root.send(ailing(two)).0.record.handover, Handover::None);
    assert_eq!(root.beat(two).record.handover, Handover::Accepted);
}

#[test]
fn a_pair_has_two_members_and_an_address_of_its_own() {
    let (mut root, one, two) = (Root::ready(), session(1, 1), session(2, 1));
    root.beat(one);
    root.beat(two);
    let third = heartbeat(session(3, 1), PairIntent::StandBy);
    let (mut namesake, mut moved) = (third.clone(), heartbeat(two, PairIntent::StandBy));
    (namesake.pair, moved.address) = ("q".into(), [10, 0, 0, 51].into());
    let remove = || RootCommand::Pair(PairCommand::Remove { pair: "p".into() });
    for (command, reason) in [
        (command(third.clone()), "two running members"),
        (command(namesake.clone()), "p has the address 10.0.0.50"),
        (command(moved), "p has the address 10.0.0.50"),
        (remove(), "has a running member"),
    ] {
        let refusal = root.refused(command).to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    root.run(resign(two));
    assert_eq!(root.send(third).0.record.members.len(), 2);
    root.run(resign(one));
    root.run(resign(session(3, 1)));
    assert_eq!(root.run(remove()), RootOutcome::Done);
    namesake.member.session = session(3, 2);
    assert!(root.send(namesake).0.is_active(session(3, 2)));
}
