//! Damaged metadata replicas, as an operator's scrub and `status` show them.

use hedgerow_admin::{AlertKind, Health, Scrub, ScrubState, Severity};
use hedgerow_disk::testing::FaultDisk;
use hedgerow_protocol::Roles;

use super::cluster::{A_WHILE, Cluster, Machine};

/// The files whose names have `part`, with their lengths.
fn files(disk: &FaultDisk, part: &str) -> Vec<(String, usize)> {
    let paths = disk
        .paths("")
        .into_iter()
        .filter(|path| path.contains(part));
    Vec::from_iter(paths.map(|path| (path.clone(), disk.content(&path).len())))
}

async fn scrub(machine: &Machine) -> Scrub {
    let admin = machine.admin();
    let started = admin.start_scrub(None).await.unwrap();
    admin.wait_for_scrub(started, |_| {}).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_scrub_repairs_the_metadata_of_a_node_that_stores_no_data() {
    let mut cluster = Cluster::empty();
    let (n1, _n2) = (cluster.add(1).await, cluster.add(2).await);
    cluster.roles = Roles::PAGES;
    let n3 = cluster.add(3).await;
    for (path, length) in files(&n3.disk, ".state") {
        n3.disk.rot_beneath_cache(&path, 0, length);
    }
    let (journal, _) = files(&n3.disk, "journal/").remove(0);
    n3.disk.rot_beneath_cache(&journal, 0, 2048);
    let report = scrub(&n1).await;
    let metadata = &report.metadata[2];
    assert_eq!(
        (&*metadata.node, metadata.state),
        ("n3", ScrubState::Finished)
    );
    assert!(
        metadata.replicas_checked > 1 && metadata.repaired > 1,
        "{report:?}"
    );
    assert_eq!(
        (report.counts.damaged, report.counts.unrepaired),
        (metadata.repaired, 0)
    );
    assert_eq!((report.not_checked, report.metadata_not_checked), (0, 0));
    assert_eq!(scrub(&n1).await.counts.damaged, 0);
}

#[tokio::test(start_paused = true)]
async fn status_names_the_intact_replica_and_the_command_when_two_have_retired() {
    for is_root in [false, true] {
        let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
        let group = hedgerow_env::GroupId(u32::from(!is_root));
        for machine in [&n1, &n2] {
            machine
                .node
                .pages()
                .unwrap()
                .retire_replica(group)
                .await
                .unwrap();
        }
        cluster.env.sleep(A_WHILE).await;
        let message = match n3.admin().status().await {
            Err(error) if is_root => error.to_string(),
            status => {
                let status = status.unwrap();
                assert_eq!(status.health, Health::Critical);
                let mut alerts = status.alerts.into_iter();
                let stopped = alerts.find(|it| {
                    (it.kind, it.severity) == (AlertKind::ReplicaDamaged, Severity::Critical)
                });
                let message = stopped.unwrap().message;
                assert!(status.warnings.contains(&message), "{:?}", status.warnings);
                message
            }
        };
        let name = hedgerow_net::GroupName(group).to_string();
        for part in [
            &name,
            "damaged on n1, n2",
            "replica is on n3",
            "hedgerow recover apply",
        ] {
            assert!(message.contains(part), "{message}");
        }
    }
}
