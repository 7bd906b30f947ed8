//! Each edit leaves out what it says, and nothing else.

use super::*;
use crate::plan::{Addition, MixUp, Plan};
use crate::world::{
    Crash, DiskCall, DiskCallId, DiskFault, DiskFaults, FaultNumber, LinkRules, MessageFault,
    MessageId,
};

fn node(number: u16) -> NodeIndex {
    NodeIndex(number)
}

fn operation(at_s: u64, node_number: u16, client: u32, block: u64) -> ClientOperation {
    ClientOperation {
        at_ns: at_s * 1_000_000_000,
        node: node(node_number),
        client,
        number: at_s,
        block,
        count: 1,
        deed: Op::Write,
    }
}

fn fault(at_s: u64, action: FaultAction) -> TimedFault {
    let at_ns = at_s * 1_000_000_000;
    TimedFault { at_ns, action }
}

/// Nodes 0 to 4; things happen at 1, 2 ... 6 s.
fn script() -> Script {
    let lossy = LinkRules {
        loss_ppm: 7,
        delay_ns: 9,
        ..LinkRules::default()
    };
    let failing = DiskFaults {
        sync_error_ppm: 5,
        ..DiskFaults::default()
    };
    let disk_call = DiskCallId {
        disk: "node-3".into(),
        path: "journal".into(),
        call: DiskCall::Sync,
        number: 1,
    };
    let message = MessageId {
        from: node(1),
        to: node(3),
        number: 8,
    };
    Script {
        plan: Plan {
            nodes: 5,
            racks: 3,
            hot_blocks: 10,
            clients: 4,
            safety: std::time::Duration::from_secs(10),
            drift_ppm: vec![0, 10, 20, 30, 40],
            moves: vec![Move::of_released(3_000_000_000, node(3))],
            faults: vec![
                fault(1, FaultAction::Crash(node(1), Crash::KILL)),
                fault(2, FaultAction::Link(node(0), node(3), lossy)),
                fault(3, FaultAction::Restart(node(1))),
                fault(4, FaultAction::Disk(node(3), failing)),
                fault(
                    5,
                    FaultAction::Partition(vec![vec![node(1)], vec![node(0), node(3)]]),
                ),
                fault(6, FaultAction::Disk(node(3), DiskFaults::default())),
            ],
            ..Plan::plain()
        },
        operations: Some(vec![
            operation(1, 0, 2, 4),
            operation(2, 0, 3, 4),
            operation(4, 3, 1, 9),
        ]),
        strikes: vec![
            Strike::Message(message, MessageFault::Lose),
            Strike::Disk(disk_call, DiskFault::Error),
        ],
        service: 0,
    }
}

fn edited(edit: Edit) -> Script {
    edit.apply(&script()).expect("it changes something")
}

#[test]
fn nodes_that_stay_get_new_numbers_everywhere() {
    let after = edited(Edit::KeepNodes(vec![node(3), node(0), node(2)]));
    let plan = &after.plan;
    assert_eq!((plan.nodes, &plan.drift_ppm), (3, &vec![0, 20, 30]));
    assert_eq!(plan.moves[0].to, node(2), "3 is called 2 now");
    let actions: Vec<&FaultAction> = plan.faults.iter().map(|fault| &fault.action).collect();
    assert_eq!(
        actions.len(),
        3,
        "crash, restart and partition were about node 1"
    );
    assert!(matches!(actions[0], FaultAction::Link(from, to, _) if (from.0, to.0) == (0, 2)));
    assert!(matches!(actions[1], FaultAction::Disk(disk, _) if disk.0 == 2));
    let nodes: Vec<u16> = after
        .operations
        .iter()
        .flatten()
        .map(|one| one.node.0)
        .collect();
    assert_eq!(nodes, [0, 0, 2]);
    assert!(matches!(&after.strikes[..], [Strike::Disk(id, _)] if id.disk == "node-2"));
    assert_eq!(Edit::KeepNodes(Vec::new()).apply(&script()), None);
}

#[test]
fn added_nodes_are_renumbered_too_and_one_is_always_there_from_the_beginning() {
    let mut script = script();
    let added = |number, at_ns| Addition {
        at_ns,
        node: node(number),
    };
    script.plan.additions = vec![added(1, 5), added(3, 7)];
    let kept = |nodes: &[u16]| {
        let nodes = nodes.iter().copied().map(node).collect();
        let after = Edit::KeepNodes(nodes).apply(&script);
        after.expect("a smaller cluster").plan.additions
    };
    assert_eq!(kept(&[0, 2, 3]), [added(2, 7)]);
    assert_eq!(kept(&[1, 3]), [added(1, 7)]);
    let all = Edit::Plain(Feature::Additions).apply(&script);
    assert!(all.expect("it changes something").plan.additions.is_empty());
}

#[test]
fn what_happened_at_nodes_that_go_happens_at_others() {
    let mut script = script();
    script.plan.mix_up = Some(MixUp {
        nodes: [node(1), node(3)],
        disk: DiskIndex(1),
    });
    script.plan.pools = 2;
    let fold = |count, shift| {
        let edit = Edit::FoldNodes { count, shift };
        edit.apply(&script).expect("a smaller cluster")
    };
    let three = fold(3, 1);
    assert_eq!((three.plan.nodes, three.plan.faults.len()), (3, 6));
    assert_eq!(
        three.plan.faults[0].action,
        FaultAction::Crash(node(2), Crash::KILL)
    );
    assert_eq!(three.plan.drift_ppm, [0, 20, 10]);
    let two = fold(2, 0);
    assert_eq!(two.plan.moves[0].to, node(1));
    assert_eq!(
        two.plan.mix_up, None,
        "there is no other node to exchange it with"
    );
    assert_eq!(
        two.strikes.len(),
        1,
        "a message from node 1 to node 3 is none"
    );
    let one = fold(1, 0);
    let clients = one.operations.iter().flatten().map(|one| one.client);
    assert_eq!(clients.collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(one.plan.faults.len(), 4, "neither link nor partition");
}

#[test]
fn of_what_waits_for_a_phase_only_that_goes_which_names_the_node() {
    let cut = |number, from| {
        let link = FaultAction::Link(node(from), node(1), LinkRules::default());
        fault(0, FaultAction::Begin(FaultNumber(number), Box::new(link)))
    };
    let end = |number| fault(1, FaultAction::End(FaultNumber(number)));
    let waiting = |faults: &[TimedFault]| {
        let phase = hedgerow_env::Phase::Scrub.name().to_owned();
        vec![fault(
            1,
            FaultAction::AtPhase(node(1), phase, faults.to_vec()),
        )]
    };
    let mut script = script();
    script.plan.faults = waiting(&[cut(7, 0), cut(8, 2), end(7), end(8)]);
    let after = Edit::KeepNodes(vec![node(0), node(1)]).apply(&script);
    let after = after.expect("a smaller cluster");
    assert_eq!(after.plan.faults, waiting(&[cut(7, 0), end(7)]));
}

#[test]
fn an_episode_goes_with_its_end() {
    let after = edited(Edit::DeleteEpisodes(0..1));
    assert_eq!(
        after.plan.faults,
        [&script().plan.faults[1..2], &script().plan.faults[3..]].concat()
    );
    let after = edited(Edit::DeleteEpisodes(2..3));
    assert_eq!(
        after.plan.faults.len(),
        4,
        "the disk's faults and their end"
    );
}

#[test]
fn strikes_take_the_place_of_rates_and_nothing_else_of_a_fault() {
    let after = edited(Edit::Strikes(Vec::new()));
    assert_eq!(
        after.plan.faults.len(),
        4,
        "the failing disk has nothing left, nor has its end"
    );
    let link = LinkRules {
        delay_ns: 9,
        ..LinkRules::default()
    };
    assert_eq!(
        after.plan.faults[1].action,
        FaultAction::Link(node(0), node(3), link)
    );
    let field = "delay_ns".to_owned();
    let after = edited(Edit::PlainRule { fault: 1, field });
    assert!(
        matches!(after.plan.faults[1].action, FaultAction::Link(_, _, rules) if rules.delay_ns == 0)
    );
}

#[test]
fn operations_of_several_nodes_become_those_of_one() {
    let after = edited(Edit::StayAtNode(node(0)));
    assert!(after.plan.moves.is_empty());
    let operations = after.operations.expect("a list");
    let ids: Vec<(u16, u32, u64)> = operations
        .iter()
        .map(|one| (one.node.0, one.client, one.number))
        .collect();
    assert_eq!(ids, [(0, 1, 0), (0, 2, 0), (0, 3, 0)]);
    assert_eq!(after.plan.clients, 3);
}

#[test]
fn numbers_begin_at_the_lowest() {
    let after = edited(Edit::Plain(Feature::Numbers));
    let operations = after.operations.expect("a list");
    let blocks: Vec<u64> = operations.iter().map(|one| one.block).collect();
    assert_eq!((blocks, after.plan.hot_blocks), (vec![0, 0, 1], 2));
    let mut long = script();
    long.operations.as_mut().expect("a list")[0].count = 3;
    let after = Edit::Plain(Feature::Numbers)
        .apply(&long)
        .expect("it changes");
    assert_eq!(after.plan.hot_blocks, 4, "4, 5, 6 and 9");
    let last = after.operations.expect("a list")[2];
    assert_eq!(last.block, 3);
    let after = Edit::SingleBlocks.apply(&long).expect("it changes");
    assert_eq!(
        after,
        Script {
            plan: after.plan.clone(),
            ..script()
        }
    );
}

#[test]
fn initiators_become_clients_beside_the_proxy() {
    let mut script = script();
    let first = ClientId::FIRST_INITIATOR;
    script.plan.initiators = 2;
    let operations = script.operations.as_mut().expect("a list");
    operations[2].client = first + 1;
    let after = Edit::NoInitiators.apply(&script).expect("it changes");
    let clients: Vec<u32> = after
        .operations
        .iter()
        .flatten()
        .map(|one| one.client)
        .collect();
    assert_eq!((clients, after.plan.initiators), (vec![2, 3, 5], 0));
    assert_eq!(after.plan.clients, 5);
    let after = Edit::StayAtNode(node(0))
        .apply(&script)
        .expect("it changes");
    let clients: Vec<u32> = after
        .operations
        .iter()
        .flatten()
        .map(|one| one.client)
        .collect();
    assert_eq!((clients, after.plan.initiators), (vec![1, 2, first], 1));
}

#[test]
fn faults_of_the_formation_go_on_their_own() {
    let mut script = script();
    script.plan.formation = script.plan.faults[..3].to_vec();
    let after = Edit::DeleteFormation(0..1)
        .apply(&script)
        .expect("it changes");
    assert_eq!(
        (after.plan.formation.len(), after.plan.faults.len()),
        (1, 6)
    );
    let after = Edit::KeepNodes(vec![node(0), node(3)])
        .apply(&script)
        .expect("it changes");
    assert_eq!(after.plan.formation.len(), 1);
}

#[test]
fn times_are_cut_without_changing_the_order() {
    let after = edited(Edit::Truncate(3_500_000_000));
    assert_eq!((after.plan.faults.len(), after.plan.moves.len()), (3, 1));
    assert_eq!(after.operations.expect("a list").len(), 2);
    let after = edited(Edit::CutWait {
        until_ns: 4_000_000_000,
        to_ns: 250_000_000,
    });
    let times: Vec<u64> = after
        .plan
        .faults
        .iter()
        .map(|fault| fault.at_ns / 1_000_000)
        .collect();
    assert_eq!(times, [1_000, 2_000, 3_000, 3_250, 4_250, 5_250]);
    assert_eq!(after.plan.safety.as_millis(), 9_250);
}

#[test]
fn what_strikes_a_disk_goes_with_it() {
    let lost = DiskFaults {
        lost: true,
        ..DiskFaults::default()
    };
    let on_disk = |disk| {
        let op = Box::new(FaultAction::Disk(node(1), lost));
        let begun = Box::new(FaultAction::OnDisk(DiskIndex(disk), op));
        FaultAction::Begin(FaultNumber(disk.into()), begun)
    };
    let end = |disk| FaultAction::End(FaultNumber(disk));
    let call = |disk: &str| {
        let id = DiskCallId {
            disk: disk.into(),
            path: "pool-1/journal".into(),
            call: DiskCall::Sync,
            number: 1,
        };
        Strike::Disk(id, DiskFault::Error)
    };
    let mut script = Script::from(Plan::plain());
    script.plan.nodes = 5;
    script.plan.pools = 3;
    let faults = [on_disk(1), on_disk(2), end(1), end(2)];
    script.plan.faults = (1..)
        .zip(faults)
        .map(|(at, what)| fault(at, what))
        .collect();
    script.strikes = vec![call("node-3"), call("node-3/pool-1"), call("node-3/pool-2")];
    let fewer = |count| {
        let edit = Edit::Plain(Feature::Disks(count));
        edit.apply(&script).expect("there are three")
    };
    let two = fewer(2);
    assert_eq!(two.plan.faults, [fault(1, on_disk(1)), fault(3, end(1))]);
    assert_eq!(two.strikes, script.strikes[..2]);
    let one = fewer(1);
    assert_eq!(
        (one.plan.pools, one.plan.faults.len(), one.strikes.len()),
        (1, 0, 1)
    );
    let moved = Edit::KeepNodes(vec![node(1), node(3)]).apply(&script);
    assert_eq!(moved.expect("smaller").strikes[2], call("node-1/pool-2"));
}

#[test]
fn an_edit_without_an_effect_yields_nothing() {
    for edit in [
        Edit::Service(3),
        Edit::DeleteOperations(7..9),
        Edit::OnlyBlock(77),
        Edit::CancelNothing,
        Edit::NobodyGoesOn,
        Edit::Plain(Feature::Shards),
        Edit::Truncate(20_000_000_000),
        Edit::RoundTimes,
        Edit::DeleteMoves(1..1),
    ] {
        // The list has three clients' operations: one task more than that is no edit's doing.
        let mut script = script();
        script.plan.clients = 3;
        assert_eq!(edit.apply(&script), None, "{edit:?}");
    }
}

#[test]
fn where_no_pool_is_flash_no_disk_asks_for_it() {
    let mut script = script();
    script.plan.flash = Flash::OddNodes;
    script.plan.policy.residence = Residence::Flash;
    let after = Edit::Plain(Feature::Flash).apply(&script);
    let plan = after.expect("it changes something").plan;
    assert_eq!(
        (plan.flash, plan.policy.residence),
        (Flash::Nowhere, Residence::Hdd)
    );
}
