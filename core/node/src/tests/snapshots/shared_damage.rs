//! Deduplicated disks are critical exactly if they read the data that cannot be read.

use hedgerow_admin::Health;
use serde_json::json;

use super::{BLOCK, Host, form, volumes};
use crate::tests::cluster::{A_WHILE, Cluster, Machine};

/// Creates a deduplicating disk with a block for each of `fills`.
async fn fill(at: &Machine, (name, copies): (&str, u8), fills: impl Iterator<Item = u8>) {
    let spec = json!({
        "name": name, "size_bytes": 1 << 20, "block_size": BLOCK, "deduplication": true,
        "replication_factor": copies,
    });
    at.admin().provision_disk(form(spec), None).await.unwrap();
    let volumes = volumes(at);
    let host = Host::open(&volumes, name).await;
    host.write(0, &Vec::from_iter(fills)).await;
    at.node.env().sleep(A_WHILE).await;
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_unit_counts_only_for_the_disks_that_refer_to_it() {
    let (cluster, machines) = Cluster::of_three_large().await;
    let (at, admin) = (&machines[0], machines[0].admin());
    fill(at, ("owner", 3), 1..=32).await;
    fill(at, ("reader", 3), 1..=16).await;
    fill(at, ("intact", 3), 17..=32).await;
    for machine in &machines {
        machine.corrupt_block_of(3).await;
    }
    admin.start_scrub(None).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    let disks = admin.status().await.unwrap().disk_health.unwrap();
    for (name, health) in [
        ("owner", Health::Critical),
        ("reader", Health::Critical),
        ("intact", Health::Ok),
    ] {
        let copies = &disks.iter().find(|it| it.name == name).unwrap().copies;
        let is_corrupt = copies.corrupt_bytes > 0;
        assert_eq!(
            (copies.health, is_corrupt),
            (health, health != Health::Ok),
            "{name}"
        );
        assert_eq!(admin.show_disk(name).await.unwrap().health, Some(health));
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_unit_does_not_count_for_its_writer_once_that_has_overwritten_it() {
    let (cluster, machines) = Cluster::of_three_large().await;
    let (at, admin) = (&machines[0], machines[0].admin());
    fill(at, ("owner", 3), 1..=32).await;
    fill(at, ("reader", 3), 1..=16).await;
    let volumes = volumes(at);
    let host = Host::open(&volumes, "owner").await;
    host.write(0, &Vec::from_iter(101..=116)).await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.corrupt_block_of(3).await;
    }
    admin.start_scrub(None).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    for (name, health) in [("owner", Health::Ok), ("reader", Health::Critical)] {
        let shown = admin.show_disk(name).await.unwrap();
        assert_eq!(shown.health, Some(health), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn data_on_a_down_node_counts_only_for_the_disks_that_refer_to_it() {
    let (cluster, [n1, _n2, n3]) = Cluster::of_three().await;
    for pair in 0..6 {
        for role in ["owner", "reader"] {
            let fills = (1..=8).map(|block| pair * 8 + block);
            fill(&n1, (&format!("{role}-{pair}"), 1), fills).await;
        }
    }
    cluster.kill(3, n3);
    cluster.env.sleep(A_WHILE).await;
    let (admin, mut readers) = (n1.admin(), Vec::new());
    for disk in admin.status().await.unwrap().disk_health.unwrap() {
        let is_damaged = !admin.damaged_ranges(&disk.name).await.unwrap().is_empty();
        assert_eq!(disk.copies.unavailable_bytes > 0, is_damaged, "{disk:?}");
        readers.extend(disk.name.starts_with("reader").then_some(is_damaged));
    }
    assert!(readers.contains(&true) && readers.contains(&false));
}
