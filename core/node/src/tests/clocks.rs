//! A wrong clock on one node: nothing expires early, and it raises an alert.

use std::time::Duration;

use hedgerow_admin::AlertKind;
use hedgerow_env::WallTime;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{
    Attributes, BucketConfig, DeleteObject, ExpiryRule, NewBucket, ObjectError, ObjectRetention,
    Precondition, Principal, ROOT_GROUP, VersionChoice,
};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};

const DAY_MS: u64 = 86_400_000;
const DAY: i64 = 86_400_000;
/// Holders look at the clock once a minute.
const LONG_ENOUGH: Duration = Duration::from_secs(70);
const KEYS: [&str; 3] = ["expiring", "ruled", "locked"];

async fn put(bucket: &Bucket, key: &str, attributes: Attributes) {
    let body = bucket.stage(Some(0)).unwrap().finish().await.unwrap();
    let head = bucket.put(key, body, attributes, Precondition::default());
    head.await.unwrap();
}

/// Makes a snapshot and three objects through `machine`, which all last for 30 days.
async fn fill(machine: &Machine, now: WallTime) {
    let (objects, in_a_month) = (machine.node.objects(), WallTime(now.0 + 30 * DAY_MS));
    let new = NewBucket {
        nonce: 1,
        name: "kept".into(),
        partitions: Some(1),
        ..NewBucket::default()
    };
    let created = objects.service().create(Principal::local(), new);
    created.await.unwrap();
    let bucket = objects.bucket("kept").await.unwrap();
    let ruled = bucket.configure(|config: &mut BucketConfig| {
        config.expiry = vec![ExpiryRule {
            prefix: "ruled".into(),
            days: Some(30),
            ..ExpiryRule::default()
        }];
        Ok::<_, ObjectError>(())
    });
    ruled.await.unwrap();
    let mut attributes: [Attributes; 3] = Default::default();
    attributes[0].expires = Some(in_a_month);
    attributes[2].retention = Some(ObjectRetention {
        until: in_a_month,
        is_compliance: true,
    });
    for (key, attributes) in KEYS.into_iter().zip(attributes) {
        put(&bucket, key, attributes).await;
    }
    let spec = from_value(json!({"name": "month", "keep_seconds": 30 * 86_400})).unwrap();
    let admin = machine.admin();
    admin.create_snapshot("kept", spec, None).await.unwrap();
}

/// What is left of [`fill`]'s work, after an attempt to delete the locked object through `machine`.
async fn left(machine: &Machine) -> Vec<&'static str> {
    let bucket = machine.node.objects().bucket("kept").await.unwrap();
    let deletion = bucket.delete(DeleteObject {
        key: "locked".into(),
        ..DeleteObject::default()
    });
    let deleted = deletion.await;
    assert!(matches!(deleted, Ok(_) | Err(ObjectError::Locked)));
    machine.node.env().sleep(LONG_ENOUGH).await;
    let mut left = Vec::new();
    for key in KEYS {
        match bucket.head(key, VersionChoice::Current).await {
            Ok(_) => left.push(key),
            Err(error) => assert_eq!(error, ObjectError::NoSuchKey),
        }
    }
    let snapshot = machine.admin().find_snapshot("kept", "month").await;
    left.extend(snapshot.ok().map(|_| "snapshot"));
    left
}

const ALL: [&str; 4] = ["expiring", "ruled", "locked", "snapshot"];

async fn skew_alerts(machine: &Machine) -> Vec<String> {
    let alerts = machine.admin().alerts().await.unwrap().into_iter();
    let alerts = alerts.filter(|alert| alert.kind == AlertKind::ClockSkew);
    alerts.map(|alert| alert.message).collect()
}

fn root_leader(machines: &[Machine]) -> usize {
    let leads = |machine: &Machine| {
        let mut replicas = machine.node.replicas().into_iter();
        replicas.any(|replica| replica.group() == ROOT_GROUP && replica.leadership().is_leader)
    };
    machines.iter().position(leads).unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_clock_that_jumps_ahead_expires_nothing_and_a_majority_does() {
    let (cluster, machines) = Cluster::of_three().await;
    let mut machines = Vec::from(machines);
    let position = root_leader(&machines);
    let (leader, number) = (machines.remove(position), position as u64 + 1);
    fill(&leader, leader.node.env().wall()).await;
    cluster.set_clock(number, 40 * DAY);
    assert_eq!(left(&leader).await, ALL);
    let alerts = skew_alerts(&machines[0]).await;
    let expected = format!("the clock of node n{number} is 40 days ahead of the cluster's time");
    assert!(
        alerts.len() == 1 && alerts[0].starts_with(&expected),
        "{alerts:?}"
    );
    let metric = format!("hedgerow_clock_offset_seconds{{node=\"n{number}\"}} 345");
    assert!(leader.node.metrics_text().await.contains(&metric));

    let restarted = cluster.restart(number, leader).await;
    assert_eq!(left(&restarted).await, ALL);

    (1..=3).for_each(|number| cluster.set_clock(number, 40 * DAY));
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(left(&restarted).await, [""; 0]);
    assert_eq!(skew_alerts(&restarted).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn with_a_node_down_two_clocks_that_disagree_expire_nothing() {
    let (cluster, mut machines) = Cluster::of_three().await;
    let position = root_leader(&machines);
    cluster.set_clock(position as u64 + 1, 40 * DAY);
    machines.rotate_left(position);
    let [leader, other, lost] = machines;
    fill(&leader, other.node.env().wall()).await;
    lost.process.kill();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(left(&leader).await, ALL);
    assert_eq!(skew_alerts(&other).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn ages_do_not_start_from_a_clock_that_is_behind() {
    let cluster = Cluster::empty();
    cluster.set_clock(2, 100 * DAY);
    cluster.set_clock(3, 100 * DAY);
    let (cluster, [behind, right, _third]) = cluster.with_three().await;
    fill(&behind, right.node.env().wall()).await;
    assert!(skew_alerts(&right).await[0].contains("n1 is 100 days behind"));
    cluster.set_clock(1, 100 * DAY);
    assert_eq!(left(&behind).await, ALL);
}
