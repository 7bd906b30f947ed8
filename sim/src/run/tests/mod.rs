//! The steps of a run, on small clusters: none of them may blame the product for what the simulator did.

mod production_tuning;
mod staging;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_disk::journal::SILENCE_TIMEOUT;
use hedgerow_env::{HaltReason, MapEpoch};
use hedgerow_jepsen::check::{BlockOp, Outcome};
use hedgerow_protocol::{Policy, Residence, ShardTable};
use hedgerow_proxy::OperationTag;

use super::formation::form;
use super::judging::judge;
use super::*;
use crate::cluster::convergence::converge;
use crate::faults::images::{Image, Images};
use crate::faults::restoration;
use crate::faults::times::shifted;
use crate::operators::splits::Splitter;
use crate::oracles::disks;
use crate::oracles::halts::is_excused;
use crate::plan::{DISK, Flash, Op, OperatorAction, OperatorOp, Split};
use crate::view::asking::{LOOK_PAUSE, on_node};
use crate::workloads::blocks::{fresh_process, operate};
use crate::world::{Crash, DiskFaults, DiskIndex, FaultAction, LinkRules, NodeIndex, NodeStatus};

const FIRST: NodeIndex = NodeIndex(0);
const SECOND_NS: u64 = 1_000_000_000;

/// Three nodes, and one copy of each blob.
fn small() -> Plan {
    Plan {
        nodes: 3,
        racks: 3,
        policy: Policy {
            replication_factor: 1,
            ..Policy::default()
        },
        ..Plan::plain()
    }
}

/// Tells a scenario of nodes that have just been started; their clients rest.
fn check<F>(plan: Plan, scenario: impl FnOnce(World, Cluster) -> F + Send + 'static)
where
    F: Future<Output = ()> + 'static,
{
    let script = Script::from(plan);
    let run = run_in_world(config(&script), move |world| async move {
        let agents = Agents::new(&world, &script.plan, &Journal::new(&script));
        let cluster = Cluster::start(&world, &script.plan, agents);
        scenario(world, cluster).await;
    });
    assert_eq!(run.err().map(|failure| failure.message), None);
}

/// Waits until the disk is made and every group has its members.
async fn settle(world: &World, cluster: &Cluster) {
    form(world, cluster.plan(), cluster).await.unwrap();
    world.sleep(Duration::from_secs(5)).await;
    oracles::replicas::check_groups(world, cluster, 0)
        .await
        .unwrap();
}

fn fault(at_ns: u64, action: FaultAction) -> TimedFault {
    TimedFault { at_ns, action }
}

#[test]
fn only_a_disk_that_failed_excuses_a_halt() {
    let text = || String::from("why");
    assert!(is_excused(&HaltReason::DiskFailed(text()), true, false));
    assert!(!is_excused(&HaltReason::DiskFailed(text()), false, false));
    for reason in [
        HaltReason::RolledBack(text()),
        HaltReason::CannotServe(text()),
    ] {
        assert!(!is_excused(&reason, true, false), "{reason}");
        assert!(is_excused(&reason, false, true), "{reason}");
    }
    assert!(!is_excused(&HaltReason::Invariant(text()), true, true));
}

/// Three nodes never take a write of six copies; before that a client may have read what nobody wrote.
#[test]
fn a_wrong_answer_weighs_more_than_a_cluster_that_stopped() {
    for (tag, oracle) in [(0, "service"), (7, "linearizability")] {
        let mut plan = small();
        plan.policy.replication_factor = 6;
        let script = Script::from(plan);
        let journal = Journal::new(&script);
        let mut history = journal.history.lock().unwrap();
        let (first_block, count) = (0, 1);
        let read = history.begin(0, 0, BlockOp::Read { first_block, count });
        history
            .finish(read, 1, Outcome::Ok(Some(vec![tag])))
            .unwrap();
        drop(history);
        let run = run_in_world(config(&script), move |world| async move {
            live(&world, &script, &journal).await.verdict
        });
        assert_eq!(run.unwrap().value.unwrap_err().oracle, oracle);
    }
}

#[test]
fn healing_mends_a_lossy_link() {
    check(small(), |world, cluster| async move {
        let lossy = LinkRules {
            loss_ppm: 200_000,
            ..LinkRules::default()
        };
        world.set_link(FIRST, NodeIndex(1), lossy);
        heal(&world, cluster.plan(), &cluster);
        assert_eq!(world.link(FIRST, NodeIndex(1)), LinkRules::default());
    });
}

#[test]
fn no_crash_strikes_after_the_healing() {
    check(small(), |world, cluster| async move {
        let calls = world.disk_calls(FIRST);
        world.crash_after_calls(FIRST, 1, Crash::KILL);
        heal(&world, cluster.plan(), &cluster);
        world.sleep(Duration::from_secs(1)).await;
        assert!(world.disk_calls(FIRST) > calls, "its call has come");
        assert!(matches!(world.status(FIRST), NodeStatus::Up));
    });
}

#[test]
fn no_image_is_restored_after_the_healing() {
    check(small(), |world, cluster| async move {
        assert!(world.apply(&FaultAction::KeepImage(FIRST)));
        heal(&world, cluster.plan(), &cluster);
        assert!(world.crash(FIRST, Crash::KILL));
        assert!(!world.apply(&FaultAction::RestoreImage(FIRST)));
    });
}

#[test]
fn an_image_may_come_back_only_once_somebody_knows_better() {
    check(small(), |world, cluster| async move {
        settle(&world, &cluster).await;
        let images = Images::new(cluster);
        assert!(images.permits(&FaultAction::KeepImage(FIRST)));
        assert!(!images.permits(&FaultAction::RestoreImage(FIRST)));
        world.crash(FIRST, Crash::KILL);
        world.restart_if_down(FIRST);
        world.sleep(Duration::from_secs(15)).await;
        assert!(images.permits(&FaultAction::RestoreImage(FIRST)));
    });
}

#[test]
fn a_store_that_wrote_nothing_since_its_image_is_left_alone() {
    check(small(), |world, cluster| async move {
        settle(&world, &cluster).await;
        let incarnation = world.incarnation(FIRST);
        let image = Image::of(&world, &cluster, FIRST);
        assert_eq!(restoration::restore(&world, &cluster, &image).await, Ok(()));
        assert_eq!(world.incarnation(FIRST), incarnation);
    });
}

#[test]
fn a_founder_that_crashes_after_its_planned_restart_is_started_again() {
    let formation = vec![
        fault(1, FaultAction::CrashAfterCalls(FIRST, 20, Crash::RESET)),
        fault(2, FaultAction::Restart(FIRST)),
    ];
    let plan = Plan {
        formation,
        ..small()
    };
    check(plan, |world, cluster| async move {
        let (plan, incarnation) = (cluster.plan(), world.incarnation(FIRST));
        world.schedule(shifted(&plan.formation, world.now_ns(), &cluster));
        assert_eq!(form(&world, plan, &cluster).await, Ok(()));
        assert!(
            world.incarnation(FIRST) > incarnation,
            "the crash has struck"
        );
    });
}

/// A node loses its disk while it drains, and joins as another one of the same name.
#[test]
fn a_drain_is_taken_back_from_a_node_whose_name_another_has_too() {
    let (node, until_ns) = (NodeIndex(4), 15 * SECOND_NS);
    let plan = Plan {
        nodes: 5,
        racks: 3,
        pause: Duration::from_millis(200),
        safety: Duration::from_secs(16),
        operators: vec![OperatorAction {
            at_ns: SECOND_NS,
            deed: OperatorOp::Drain { node, until_ns },
        }],
        faults: vec![
            fault(5 * SECOND_NS, FaultAction::Crash(node, Crash::KILL)),
            fault(6 * SECOND_NS, FaultAction::WipeDisk(node)),
            fault(7 * SECOND_NS, FaultAction::Restart(node)),
        ],
        ..Plan::plain()
    };
    let report = run_plan(&plan, Recording::HashOnly, false);
    assert_eq!((report.verdict, report.excused), (Ok(()), None));
}

/// After a split every node's table leads to the wrong shard for a second.
#[test]
fn an_oracle_asks_again_when_a_table_has_led_it_astray() {
    check(small(), |world, cluster| async move {
        settle(&world, &cluster).await;
        Splitter::new(&[Split { at_ns: 0, which: 0 }]).look(&world, &cluster, 0);
        world.sleep(Duration::from_secs(5)).await;
        oracles::shards::check(&world, &cluster).await.unwrap();
        world.sleep(Duration::from_secs(5)).await;
        let disks = disks::disks(&world, &cluster).await.unwrap();
        let right = cluster.node(FIRST).unwrap().groups().directory().table();
        assert_eq!(right.shards.len(), 2, "the split is known");
        let mut wrong = right.clone();
        wrong.shards.reverse();
        let teach = |table: &ShardTable, later: u64| {
            for (_, node) in cluster.nodes() {
                let mut table = table.clone();
                table.epoch = MapEpoch(table.epoch.0 + later);
                assert!(node.groups().directory().learn_table(table));
            }
        };
        teach(&wrong, 100);
        let mended_ns = world.now_ns() + SECOND_NS;
        let mending = async {
            world.sleep_until_ns(mended_ns).await;
            teach(&right, 200);
        };
        let judging = async {
            let verdict =
                oracles::blobs::check(&cluster, &cluster.watch().references, &disks, None).await;
            assert_eq!(verdict, Ok(()));
            assert!(world.now_ns() >= mended_ns, "it was refused at first");
        };
        futures_util::future::join(mending, judging).await;
    });
}

/// Stores are said to hold a blob that they never had. Replicas that are cut off may lag, and prove nothing.
#[test]
fn only_a_confirmed_leader_convicts_a_store_of_lacking_a_blob() {
    check(small(), |world, cluster| async move {
        settle(&world, &cluster).await;
        let node = cluster.node(FIRST).unwrap();
        let proxy = node.proxy().unwrap();
        let writing = async move {
            let disk = proxy.attach(DISK).await.unwrap();
            let data = Bytes::from(vec![7; 4096]);
            disk.write(0, data, OperationTag(1)).await.unwrap();
        };
        on_node(&world, &node, writing).await.unwrap();
        let mut held = oracles::openings::held(&world, &cluster).await;
        let stores = cluster
            .nodes()
            .into_iter()
            .flat_map(|(_, node)| node.stores());
        held[0].1.holders = stores.map(|store| store.id()).collect();
        let openings = &cluster.watch().openings;
        let accuse = || {
            for index in cluster.indexes() {
                openings.compare(&cluster, index, &held);
            }
        };
        accuse();
        assert!(openings.look(&world, &cluster).await.is_err());
        world.sleep(Duration::from_secs(1)).await;
        for index in cluster.indexes() {
            world.isolate(index);
        }
        world.sleep(Duration::from_secs(1)).await;
        accuse();
        assert_eq!(openings.look(&world, &cluster).await, Ok(()));
    });
}

/// It commits after the first look at the copies and before the last reader has the disk, without a member whose disk
/// hangs for a while. That disk holds no metadata: another oracle would wait for it.
#[test]
fn a_write_that_ends_while_the_run_is_judged_has_time_for_its_last_copy() {
    let mut plan = small();
    (plan.pools, plan.flash) = (2, Flash::DataDisks);
    (plan.policy.replication_factor, plan.policy.residence) = (3, Residence::Flash);
    let script = Script::from(plan);
    let run = run_in_world(config(&script), move |world| async move {
        let agents = Agents::new(&world, &script.plan, &Journal::new(&script));
        let cluster = Cluster::start(&world, &script.plan, agents.clone());
        settle(&world, &cluster).await;
        let write = |number| written(&world, &cluster, &agents, number);
        assert!(write(0).await, "the container has its members");
        converge(&world, &cluster).await.unwrap();
        let hang = |stuck| {
            let (disk, sound) = (NodeIndex(2).disk(DiskIndex(1)), DiskFaults::default());
            world.set_disk_faults(disk, DiskFaults { stuck, ..sound });
        };
        let ending = async {
            world.sleep(LOOK_PAUSE / 2).await;
            hang(true);
            assert!(write(1).await);
            world.sleep(SILENCE_TIMEOUT / 2).await;
            hang(false);
        };
        let judging = judge(&world, &script, &cluster, &agents, None);
        join(judging, ending).await.0
    });
    assert_eq!(run.unwrap().value, Ok(()));
}

/// Whether the first node took the disk and wrote its first block; it gives the disk back.
async fn written(world: &World, cluster: &Cluster, agents: &Arc<Agents>, number: u64) -> bool {
    let operation = ClientOperation {
        at_ns: 0,
        node: FIRST,
        client: 0,
        number,
        block: 0,
        count: 1,
        deed: Op::Write,
    };
    let node = cluster.node(FIRST).unwrap();
    let (proxy, env) = (node.proxy().unwrap(), node.env().clone());
    let agents = Arc::clone(agents);
    let writing = async move {
        let disk = proxy.attach(DISK).await.unwrap();
        let is_done = operate(&agents, &env, &disk, &operation, fresh_process(&agents)).await;
        drop(proxy.detach(&disk).await);
        is_done
    };
    on_node(world, &node, writing).await == Some(true)
}
