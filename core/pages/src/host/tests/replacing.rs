//! Voters that are replaced, and leaders that hand over: real replicas with all their drivers.

use std::time::Duration;

use hedgerow_env::{GroupId, StoreId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{NodeState, ROOT_GROUP, RootCommand, RootOutcome};

use super::rejoin::{SHARD, TIMEOUT, founded, record, serve, until, voters};
use super::world::{Cluster, Node};

const GROUPS: [GroupId; 2] = [ROOT_GROUP, SHARD];

async fn command(client: &GroupClient, command: RootCommand) {
    let done = client.root_command(command, 4 * TIMEOUT).await;
    assert_eq!(done, Ok(RootOutcome::Done));
}

async fn set_state(client: &GroupClient, node: &Node, state: NodeState) {
    let (node, reason) = (node.member(1).node, String::new());
    command(
        client,
        RootCommand::SetNodeState {
            node,
            state,
            reason,
        },
    )
    .await;
}

async fn until_on(cluster: &Cluster, nodes: [usize; 3]) {
    let store = |at: usize| cluster.nodes[at].member(1).member.store;
    let mut wanted: Vec<StoreId> = nodes.map(store).into();
    wanted.sort_unstable();
    let is_there = |group: &GroupId| voters(cluster, *group).into_keys().eq(wanted.clone());
    until(&format!("voters on {nodes:?}"), || {
        GROUPS.iter().all(is_there)
    })
    .await;
}

async fn state_files(node: &Node) -> usize {
    let directory = &node.host().state.directory;
    let names = node.env().disk().list(directory).await.unwrap();
    names.iter().filter(|name| name.contains(".state")).count()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_drained_while_down_frees_its_replicas_and_can_be_taken_in_again() {
    let (mut cluster, root, clients) = founded(301).await;
    let client = &clients[0];
    let before = GROUPS.map(|group| voters(&cluster, group));
    set_state(client, &cluster.nodes[2], NodeState::Draining).await;
    cluster.nodes[2].power_cut().await;
    let mut new = Node::new(&cluster.network, 4, 301);
    new.start().await;
    serve(&new, &root);
    command(client, RootCommand::Join(record(&new.member(1)))).await;
    cluster.nodes.push(new);
    until_on(&cluster, [0, 1, 3]).await;

    cluster.nodes[2].start().await;
    assert_eq!(cluster.nodes[2].host().groups(), GROUPS);
    serve(&cluster.nodes[2], &root);
    until("its replicas stop", || {
        cluster.nodes[2].host().groups().is_empty()
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(state_files(&cluster.nodes[2]).await, 0);

    set_state(client, &cluster.nodes[1], NodeState::Draining).await;
    set_state(client, &cluster.nodes[2], NodeState::Up).await;
    until_on(&cluster, [0, 2, 3]).await;
    let store = cluster.nodes[2].member(1).member.store;
    for (group, before) in GROUPS.into_iter().zip(before) {
        assert!(
            voters(&cluster, group)[&store] > before[&store],
            "under a new number"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_group_changes_its_leader_within_milliseconds() {
    let cluster = Cluster::of_three(302).await;
    cluster.write("key", "before").await;
    let from = cluster.leader().await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    let (old, new) = (
        cluster.nodes[from].replica(),
        cluster.nodes[(from + 1) % 3].replica(),
    );
    let wanted = [new.member()].into();
    let in_sync = cluster.nodes[from].inside(old.in_sync(wanted, TIMEOUT));
    assert_eq!(in_sync.await, [new.member()].into());

    let began = tokio::time::Instant::now();
    let transfer = old.transfer_leadership(new.member());
    cluster.nodes[from].inside(transfer).await;
    while cluster
        .propose_at((from + 1) % 3, "key", "after")
        .await
        .is_err()
    {
        assert!(
            began.elapsed() < Duration::from_millis(50),
            "in virtual time"
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_down_is_not_in_sync_though_it_has_the_whole_log() {
    let mut cluster = Cluster::of_three(303).await;
    cluster.write("key", "value").await;
    let at = cluster.leader().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let down = cluster.nodes[(at + 1) % 3].replica().member();
    cluster.nodes[(at + 1) % 3].power_cut().await;
    let leader = cluster.nodes[at].replica();
    let all = leader.leadership().voters.into_iter().collect();
    let in_sync = cluster.nodes[at].inside(leader.in_sync(all, TIMEOUT)).await;
    assert_eq!((in_sync.len(), in_sync.contains(&down)), (2, false));
}
