//! A node's NFS server: its endpoint, what it exports, and its clients.

use hedgerow_nfs::client::Client;

use super::*;
use crate::tests::cluster::Cluster;
use crate::{Exports, NfsConfig, Portmapper};

#[tokio::test(start_paused = true)]
async fn a_server_exports_the_configured_shares_and_names_their_clients() {
    let mut cluster = Cluster::empty();
    let mut nfs = NfsConfig::new("n1:2049");
    nfs.exports = Exports::Names(vec!["home".into()]);
    nfs.portmapper = Portmapper::Auto("n1:111".into());
    cluster.nfs = Some(nfs);
    let n1 = cluster.add(1).await;
    cluster.nfs = None;
    let (n2, _n3) = (cluster.add(2).await, cluster.add(3).await);
    assert_eq!(n1.node.endpoints()["nfs"], "nfs://n1:2049");
    let admin = n2.admin();
    let opening = admin.change_settings(|settings| {
        settings.set_closes_new_disks(false);
        settings.set_new_exports_insecure(true);
    });
    opening.await.unwrap();
    let (home, other) = (create(&admin, "home").await, create(&admin, "other").await);
    assert_eq!(home.urls, ["nfs://n1:2049/home"]);
    assert_eq!(other.urls, [""; 0]);

    let mut client = Client::new(&cluster.env, "n1:2049", 1);
    assert!(client.mount("/other").await.is_err());
    let root = client.mount("/home").await.unwrap();
    assert_eq!(client.statistics(root).await.unwrap().total_bytes, 64 * MIB);
    // The reply to a change comes after every server has heard of it.
    resize(&admin, "home", 96 * MIB).await.unwrap();
    let resized = client.statistics(root).await.unwrap();
    assert_eq!(resized.total_bytes, 96 * MIB);
    resize(&admin, "home", 1024 * MIB).await.unwrap();
    let free_bytes = client.statistics(root).await.unwrap().free_bytes;
    assert!((96 * MIB..128 * MIB).contains(&free_bytes), "a pool's room");
    let clients = admin.show_disk("home").await.unwrap().clients;
    assert_eq!(clients.unwrap().len(), 1);
    let mounted = admin.delete_disk(&home).await;
    assert_eq!(code(mounted), ErrorCode::InUse);

    let elsewhere = json!({"access": {"exports": [{"clients": "192.0.2.0/24"}]}});
    let mutual = json!({"access": {"exports": [{"clients": "*", "tls": "mutual"}]}});
    for (rules, warning) in [
        (elsewhere, "have ended the I/O of"),
        (mutual, "no host can mount through the export to *"),
    ] {
        let warnings = change(&admin, "home", rules).await.unwrap().warnings;
        assert!(warnings.concat().contains(warning), "{warnings:?}");
        assert!(client.attributes(root).await.is_err());
        let clients = admin.show_disk("home").await.unwrap().clients;
        assert_eq!(clients, Some(Vec::new()));
    }
    let open = json!({"access": {"exports": [{"clients": "*"}]}});
    change(&admin, "home", open).await.unwrap();
    client.attributes(root).await.unwrap();

    n1.node.shutdown().await;
    assert!(n1.node.endpoints().is_empty());
    assert!(client.attributes(root).await.is_err());
}
