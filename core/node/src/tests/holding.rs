//! The life that held buckets and shares have in common, with a holding that serves nothing.

use std::sync::Arc;

use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster};
use crate::holding::{Held, Holdings, Life, Names, Unattached, find_entry};

struct Plain(Life<()>);

struct Missed;

impl From<Unattached> for Missed {
    fn from(_: Unattached) -> Self {
        Self
    }
}

impl From<String> for Missed {
    fn from(_: String) -> Self {
        Self
    }
}

impl Held for Plain {
    const NAMES: Names = Names {
        component: "test",
        plural: "things",
        holding_task: "test-holding",
        release_task: "test-release",
        rounds_task: "test-visits",
        visit_task: "test-visit",
    };
    type State = ();
    type Error = String;
    type Miss = Missed;

    fn life(&self) -> &Life<()> {
        &self.0
    }

    fn make_room(_held: Vec<Arc<Self>>) -> Result<(), Missed> {
        Err(Missed)
    }

    async fn tend(&self) {
        std::future::pending::<()>().await;
    }

    async fn settle(&self) -> Result<(), String> {
        Ok(())
    }

    fn has_figures(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_holding_that_starts_during_the_shutdown_admits_nothing_and_is_released() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let (admin, proxy) = (n1.admin(), n1.node.proxy().unwrap());
    let spec = from_value(json!({"name": "db", "size_bytes": 1 << 20})).unwrap();
    admin.provision_disk(spec, None).await.unwrap();
    let found = find_entry(n1.node.groups(), Some("db"), |_| true).await;
    let (entry, _) = found.unwrap().unwrap();

    let holdings = &Holdings::<Plain>::new(n1.node.env());
    let attaching = holdings.attach(&proxy, &entry.record, |life, _traffic| async move {
        holdings.shutdown().await;
        Ok(Plain(life))
    });
    let Ok(holding) = attaching.await else {
        panic!("the disk was not attached");
    };
    assert!(holding.0.state().is_closed());
    assert!(
        cluster
            .env
            .timeout(A_WHILE, holding.0.ended())
            .await
            .unwrap()
    );
    assert!(holdings.all().is_empty());
    assert!(admin.show_disk("db").await.unwrap().attached_to.is_empty());
}
