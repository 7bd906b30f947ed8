//! A share with a file that is corrupt in every copy.

use super::*;
use crate::tests::cluster::{A_WHILE, Cluster};

#[tokio::test(start_paused = true)]
async fn why_names_the_corrupt_data_that_a_read_has_failed_on() {
    let (cluster, machines) = Cluster::of_three_large().await;
    let (admin, plain) = (machines[0].admin(), json!({"compression": false}));
    try_create(&admin, "home", plain).await.unwrap();
    let mount = Mount::of(&machines[0], "home").await;
    mount.write("notes", &"Q".repeat(1 << 20)).await;
    cluster.env.sleep(A_WHILE).await;
    for machine in &machines {
        machine.corrupt_block_of(b'Q').await;
    }
    let read = mount.try_read("notes").await.map(|text| text.len());
    assert!(matches!(read, Err(FileError::Damaged(_))), "{read:?}");
    let why = admin.why("home").await.unwrap();
    assert_eq!(why.stage.as_deref(), Some("corruption"), "{why:#?}");
}
