//! A node's typed access to management records: concurrent changes, and more than one page.

use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_protocol::{RECORD_PAGE_MAX, RecordTable, SettingsRow};

use super::cluster::{Cluster, Machine};
use crate::admin::ClusterClient;

const TABLE: RecordTable = RecordTable(200);

fn client(machine: &Machine) -> Arc<ClusterClient> {
    Arc::clone(machine.service().cluster())
}

fn counter(revision: u64) -> SettingsRow {
    SettingsRow {
        revision,
        ..SettingsRow::default()
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_from_all_nodes_are_each_applied_once() {
    let (_cluster, machines) = Cluster::of_three().await;
    let services = machines.each_ref().map(client);
    let count = |row: Option<SettingsRow>| Ok(Some(counter(row.unwrap_or_default().revision + 1)));
    let updates = services.iter().cycle().take(9);
    for result in join_all(updates.map(|one| one.update_record(TABLE, b"n", count))).await {
        result.unwrap();
    }
    assert_eq!(
        services[0].record(TABLE, b"n").await.unwrap().0,
        Some(counter(9))
    );
    let absent = services[0].record::<SettingsRow>(TABLE, b"m").await;
    assert_eq!(
        absent.unwrap().0,
        None,
        "the next key is not mistaken for it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_prefix_is_read_across_pages_and_no_further() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let service = client(&n1);
    let numbers = 0..u64::from(RECORD_PAGE_MAX) + 1;
    let keys = numbers
        .clone()
        .map(|number| (format!("b{number:03}"), number));
    for (key, number) in keys.chain([("a".into(), 0), ("c".into(), 0)]) {
        let written = service.update_record(TABLE, key.as_bytes(), |_| Ok(Some(counter(number))));
        written.await.unwrap();
    }
    let found = service.records::<SettingsRow>(TABLE, b"b").await.unwrap();
    assert!(found.iter().map(|(_, row)| row.revision).eq(numbers));
}
