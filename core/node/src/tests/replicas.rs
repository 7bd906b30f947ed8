//! Replicas that a node starts without being asked.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::testing::{FaultDisk, World};
use hedgerow_env::{Env, EnvParts, GroupId};
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_net::{Directory, GroupClient, Rpc, RpcConfig};
use hedgerow_protocol::ROOT_GROUP;

use super::{config, group_of_one, identity};
use crate::Node;
use crate::roles::Running;
use crate::stores::Stores;

/// Several rounds of whatever a node does again and again.
const A_WHILE: Duration = Duration::from_secs(10);

/// Whoever made the group found this node down, and does not ask again once the group answers.
#[tokio::test(start_paused = true)]
async fn a_replica_that_the_table_wants_here_is_started_though_nobody_asks() {
    let env = Env::new(EnvParts {
        disk: Arc::new(FaultDisk::new(1)),
        ..TestParts::with_network(Arc::new(MemoryNetwork::new(1)))
    });
    let node = Node::start(env.clone(), config()).await.unwrap();
    env.sleep(A_WHILE).await;
    assert_eq!(node.waits_for(), None);

    let (group, store) = (GroupId(7), node.stores()[0].id());
    let mut table = node.groups().directory().table();
    table.epoch.0 += 1;
    table.shards.push(group_of_one(group, node.id(), store));
    assert!(node.groups().directory().learn_table(table));
    env.sleep(A_WHILE).await;
    assert!(node.replicas().iter().any(|one| one.group() == group));
}

#[test]
fn a_root_replica_that_waited_for_room_tells_of_another_error_and_is_tried_no_more() {
    let world = World::new(1);
    let (env, disk) = (world.env(), world.disk().clone());
    world.run(async move {
        let (stores, mut found) = Stores::open(&env, &config()).await.unwrap();
        let own = identity(stores.node);
        let rpc = Rpc::start_client(env.clone(), own, RpcConfig::default()).unwrap();
        let directory = Arc::new(Directory::new(Vec::new()));
        let groups = GroupClient::new(env.clone(), rpc.clone(), directory);
        let forwarding = crate::forwarding::Forwarding::new(&rpc, &Default::default(), 1);
        let running = Running::new(env.clone(), forwarding, groups);
        running
            .open_pages(&config(), &stores, found.remove(0))
            .await
            .unwrap();

        disk.limit(0);
        let root = group_of_one(ROOT_GROUP, stores.node, stores.system().id());
        running.start_root(&stores, &root).await.unwrap();
        env.sleep(A_WHILE).await;
        disk.limit(u64::MAX);
        disk.fail_syncs(Some("pages"));
        env.sleep(A_WHILE).await;
    });
    let mut said = world.events();
    said.retain(|event| event.contains("the root's replica"));
    assert_eq!(said.len(), 2, "the want of room, and the error: {said:?}");
    assert!(said[1].contains("injected"), "{said:?}");
}
