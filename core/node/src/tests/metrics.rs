//! Three whole nodes in virtual time: what `rates`, `why` and the metrics page say of known I/O.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_admin::{
    AdminClient, Diagnosis, DiskSpec, ErrorCode, LocalNode, NewTenant, RatesQuery,
};
use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::{BoxFuture, Env, TenantId};
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_ports::{BlockDevice, BlockSession, OperationTag};
use hedgerow_protocol::{AdminReply, AdminRequest, Principal, Role};
use hedgerow_proxy::Volumes;

use super::config;
use crate::{Node, NodeConfig};

/// Within a coordinator's wait for the quorum.
const SHORT_STALL: Duration = Duration::from_millis(250);
/// Long enough to ask `why` meanwhile, and too short for an election.
const LONG_STALL: Duration = Duration::from_millis(600);

struct Local(Node);

impl LocalNode for Local {
    fn admin(&self, principal: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let node = self.0.clone();
        Box::pin(async move { node.admin_as(&principal, request).await })
    }
}

/// Hosts use node 0, and operators ask node 1.
struct Cluster {
    env: Env,
    nodes: Vec<Node>,
    drives: Vec<Arc<FaultDisk>>,
    volumes: Volumes,
    client: AdminClient,
}

impl Cluster {
    async fn start() -> Self {
        let env = Env::new(TestParts::with_network(Arc::new(MemoryNetwork::new(1))));
        let seeds: Vec<String> = (0..3).map(|number| format!("node{number}:1")).collect();
        let (mut nodes, mut drives) = (Vec::new(), Vec::new());
        for (number, address) in (0..).zip(&seeds) {
            let config = NodeConfig {
                name: format!("node{number}"),
                listen: address.clone(),
                advertise: address.clone(),
                seeds: seeds.clone(),
                ..config()
            };
            let drive = Arc::new(FaultDisk::new(number));
            nodes.push(
                Node::start(env.with_disk(drive.clone()), config)
                    .await
                    .unwrap(),
            );
            drives.push(drive);
        }
        env.sleep(Duration::from_secs(15)).await;
        let volumes = Volumes::new(nodes[0].proxy().unwrap());
        volumes.start();
        let client = client(&nodes[1], Principal::local());
        Self {
            env,
            nodes,
            drives,
            volumes,
            client,
        }
    }

    /// A new disk, after its first write.
    async fn disk(&self, name: &str) -> BlockSession {
        let name = name.into();
        self.provision(DiskSpec {
            name,
            ..DiskSpec::default()
        })
        .await
    }

    async fn provision(&self, mut spec: DiskSpec) -> BlockSession {
        let name = &spec.name.clone();
        spec.size_bytes = 1 << 30;
        self.client.provision_disk(spec, None).await.unwrap();
        self.sleep(2).await;
        let catalog = self.volumes.catalog(|_| true);
        let identity = catalog.find(name).unwrap().identity;
        let session = catalog.admit(name, identity, "host").unwrap();
        write(&*session.device, 0).await;
        session
    }

    async fn sleep(&self, seconds: u64) {
        self.env.sleep(Duration::from_secs(seconds)).await;
    }

    /// Runs `io` while no drive of `stalled` completes a sync for `stall`.
    async fn stalled(&self, stalled: &[usize], stall: Duration, io: impl Future<Output = ()>) {
        let hold = |part| {
            stalled
                .iter()
                .for_each(|node| self.drives[*node].hold_syncs(part))
        };
        hold(Some(""));
        let release = async {
            self.env.sleep(stall).await;
            hold(None);
        };
        join(io, release).await;
    }

    async fn sample(&self, node: usize, series: &str) -> Option<String> {
        let text = self.nodes[node].metrics_text().await;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.map(str::to_owned)
    }
}

fn client(node: &Node, principal: Principal) -> AdminClient {
    AdminClient::local(node.env().clone(), Arc::new(Local(node.clone())), principal)
}

async fn write(device: &dyn BlockDevice, block: u64) {
    let data = Bytes::from(vec![7; 4096]);
    device
        .write(block * 4096, data, OperationTag(block))
        .await
        .unwrap();
}

fn cause(diagnosis: &Diagnosis) -> (&str, &str) {
    let share = &diagnosis.causes[0];
    assert!(share.percent >= 90, "{diagnosis:#?}");
    (&share.stage, share.node.as_deref().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn rates_and_the_page_count_every_request_until_the_disk_is_deleted() {
    let cluster = Cluster::start().await;
    let (busy, _quiet) = (cluster.disk("busy").await, cluster.disk("quiet").await);
    for block in 1..20 {
        write(&*busy.device, block).await;
    }
    busy.device.read(0, 8192).await.unwrap();
    busy.device.read(1 << 30, 4096).await.unwrap_err();
    cluster.sleep(1).await;

    let mut query = RatesQuery {
        window_seconds: Some(10),
        history_seconds: Some(30),
        limit: Some(1),
        disk: None,
    };
    let rates = cluster.client.rates(&query).await.unwrap();
    assert_eq!(
        (rates.total.write.iops, rates.total.read.errors_per_second),
        (2.1, 0.1)
    );
    let proxies: Vec<f64> = rates.proxies.iter().map(|one| one.rates.all.iops).collect();
    assert_eq!(proxies, [2.3, 0.0, 0.0]);
    assert_eq!((rates.disks.len(), rates.active_disks), (1, 2));
    assert_eq!(
        (&*rates.disks[0].name, rates.disks[0].proxy.as_deref()),
        ("busy", Some("node0"))
    );
    query.disk = Some("quiet".into());
    let history = cluster
        .client
        .rates(&query)
        .await
        .unwrap()
        .history
        .write
        .bytes_per_second;
    assert_eq!((history.len(), history.iter().sum()), (30, 4096_u64));

    let read = r#"hedgerow_disk_bytes_total{node="node0",disk="busy",op="read"}"#;
    assert_eq!(cluster.sample(0, read).await.unwrap(), "8192");
    drop(busy);
    cluster.sleep(5).await;
    let disk = cluster.client.find_disk("busy").await.unwrap();
    cluster.client.delete_disk(&disk).await.unwrap();
    cluster.sleep(2).await;
    assert_eq!(cluster.sample(0, read).await, None);
    let writes = r#"hedgerow_proxy_operations_total{node="node0",op="write"}"#;
    assert_eq!(cluster.sample(0, writes).await.unwrap(), "21");
}

#[tokio::test(start_paused = true)]
async fn why_names_the_member_that_completed_the_write_quorum() {
    for (slow, stuck) in [(1, 2), (2, 1)] {
        let cluster = Cluster::start().await;
        let disk = cluster.disk("db").await;
        let verdict = cluster.client.why("db").await.unwrap().verdict;
        assert!(verdict.starts_with("Nothing is slow"), "{verdict}");
        // The quorum needs one of the two. The other one's drives come back a moment later.
        let later = async {
            cluster.drives[stuck].hold_syncs(Some(""));
            cluster
                .env
                .sleep(SHORT_STALL + Duration::from_millis(5))
                .await;
            cluster.drives[stuck].hold_syncs(None);
        };
        join(
            later,
            cluster.stalled(&[slow], SHORT_STALL, write(&*disk.device, 1)),
        )
        .await;
        let diagnosis = cluster.client.why("db").await.unwrap();
        assert_eq!(cause(&diagnosis), ("replication", &*format!("node{slow}")));
        let advice = format!("check the drives, load and network of node{slow}.");
        assert!(
            diagnosis.verdict.ends_with(&advice),
            "{}",
            diagnosis.verdict
        );
        assert_eq!(diagnosis.slowest[0].offset_bytes, 4096);
    }
}

#[tokio::test(start_paused = true)]
async fn why_names_the_leader_of_a_slow_commit_while_the_request_is_still_running() {
    let cluster = Cluster::start().await;
    let disk = cluster.disk("db").await;
    let status = cluster.client.status().await.unwrap();
    let leader = status.shards[0].leader.as_deref().unwrap();
    // Zeroing stores no data, so only the commit waits for a sync.
    let zeroing = disk.device.write_zeroes(0, 4096, true, OperationTag(1));
    let asking = async {
        cluster.env.sleep(LONG_STALL / 4).await;
        let diagnosis = cluster.client.why("db").await.unwrap();
        assert_eq!(cause(&diagnosis), ("commit", leader));
        assert_eq!(diagnosis.slowest[0].outcome, "running");
    };
    cluster
        .stalled(&[0, 1, 2], LONG_STALL, async {
            join(zeroing, asking).await.0.unwrap()
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_sees_its_own_throttled_disk_and_neither_other_disks_nor_nodes() {
    let cluster = Cluster::start().await;
    let new = NewTenant {
        name: "acme".into(),
        ..NewTenant::default()
    };
    let role = Role::Tenant(TenantId(
        cluster.client.create_tenant(new, None).await.unwrap().id,
    ));
    let mut spec = DiskSpec {
        name: "own".into(),
        tenant: Some("acme".into()),
        ..DiskSpec::default()
    };
    spec.qos.max_iops = Some(Some(10));
    let (own, _other) = (cluster.provision(spec).await, cluster.disk("other").await);
    for block in 1..30 {
        write(&*own.device, block).await;
    }
    cluster.sleep(1).await;
    assert_eq!(
        cause(&cluster.client.why("own").await.unwrap()),
        ("throttle", "node0")
    );

    let tenant = client(
        &cluster.nodes[1],
        Principal {
            role,
            ..Principal::local()
        },
    );
    let query = RatesQuery {
        window_seconds: Some(30),
        ..RatesQuery::default()
    };
    let (rates, diagnosis) = (
        tenant.rates(&query).await.unwrap(),
        tenant.why("own").await.unwrap(),
    );
    assert_eq!((rates.total.all.iops, rates.active_disks), (1.0, 1));
    assert_eq!(cause(&diagnosis), ("throttle", ""));
    let told = serde_json::to_string(&(rates, diagnosis)).unwrap();
    assert!(
        !told.contains("node0") && !told.contains(r#""name":"other""#),
        "{told}"
    );
    assert_eq!(
        tenant.why("other").await.unwrap_err().code,
        ErrorCode::NotFound
    );
}

#[tokio::test(start_paused = true)]
async fn without_disk_metrics_the_total_is_still_kept() {
    let cluster = Cluster::start().await;
    cluster.nodes[0].set_disk_metrics(false);
    let _disk = cluster.disk("db").await;
    cluster.sleep(1).await;
    let rates = cluster.client.rates(&RatesQuery::default()).await.unwrap();
    assert_eq!((rates.total.write.iops, rates.active_disks), (0.2, 0));
    let verdict = cluster.client.why("db").await.unwrap().verdict;
    assert!(verdict.contains("disk_metrics = false"), "{verdict}");
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_scrape_is_quick_and_silent_proxies_are_named() {
    let cluster = Cluster::start().await;
    let ok = r#"hedgerow_cluster_health{health="ok"}"#;
    assert_eq!(cluster.sample(1, ok).await.unwrap(), "1");
    cluster.nodes[0].shutdown().await;
    cluster.nodes[2].shutdown().await;
    cluster.sleep(10).await;
    for _ in 0..5 {
        let began = cluster.env.now();
        let text = cluster.nodes[1].metrics_text().await;
        assert!(cluster.env.now().since(began) < Duration::from_secs(3));
        assert!(
            text.contains("\nhedgerow_cluster_up 0\n") && !text.contains(ok),
            "{text}"
        );
        assert!(
            text.contains(r#"hedgerow_pool_up{node="node1",pool="pool-1"} 1"#),
            "{text}"
        );
    }
    let mut rates = cluster.client.rates(&RatesQuery::default()).await.unwrap();
    rates.silent_nodes.sort();
    assert_eq!(rates.silent_nodes, ["node0", "node2"]);
}
