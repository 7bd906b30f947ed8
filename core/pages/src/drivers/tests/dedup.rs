//! The leaders' work for deduplication, between two shards.

use hedgerow_protocol::{
    DedupCommand, DomainId, Fingerprint, IndexBlob, Manifest, ManifestChunk, ManifestUnit,
    PinBlobs, Reference, ReferenceCommit,
};

use super::*;
use crate::shard::inspect::{self, Shared};

const DOMAIN: DomainId = DomainId(1);

impl Cluster {
    async fn dedup(&self, command: DedupCommand) {
        let group = self.client.directory().shard_of(command.containers()[0]);
        let outcome = (self.shard(group.unwrap(), ShardCommand::Dedup(command))).await;
        assert!(!matches!(outcome, ShardOutcome::Refused(_)), "{outcome:?}");
    }

    /// What both shards keep, three seconds from now.
    async fn shared_soon(&self) -> Shared {
        self.seconds(3).await;
        let mut shared = Shared::default();
        for group in [GroupId(1), GroupId(2)] {
            let replica = Replicas::replica(&*self.replicas, group).unwrap();
            let read = read_local(&replica, |view, _| inspect::shared(view));
            shared.add(read.await.unwrap());
        }
        shared
    }

    async fn index_and_pin(&self, blob: BlobName, writes: [BlobName; 2]) {
        let chunk = |number: u8| ManifestChunk {
            fingerprint: Fingerprint((u128::from(number)).to_le_bytes()),
            unit: 0,
            unit_offset_blocks: 8 * u16::from(number),
        };
        let unit = ManifestUnit {
            blocks: 128,
            digest: digest(b"block"),
        };
        let manifest = Manifest {
            units: vec![unit],
            chunks: (0..16).map(chunk).collect(),
        };
        let domain = DOMAIN;
        let indexed = IndexBlob {
            blob,
            domain,
            manifest,
        };
        self.dedup(DedupCommand::Index(vec![indexed])).await;
        for by in writes {
            let pin = PinBlobs {
                by,
                domain,
                copies: 1,
                blobs: vec![blob],
            };
            self.dedup(DedupCommand::Pin(Box::new(pin))).await;
        }
    }
}

/// A write of `by` without extents.
fn commit(grant: &Grant, by: BlobName) -> Commit {
    Commit {
        container: by.container,
        layer: grant.disk.layers[0],
        generation: grant.disk.generation,
        epoch: PlacementEpoch(1),
        writer: by.writer,
        sequence: by.sequence,
        low_water: by.sequence,
        extents: Vec::new(),
        acknowledged: Vec::new(),
        stored_bytes: 0,
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_and_pins_are_settled_between_shards_and_go_with_their_disk() {
    let cluster = Cluster::start().await;
    cluster.seconds(4).await;
    let (grant, container, group) = cluster.attached().await;
    let sequence = Sequence(2);
    let blob = BlobName {
        sequence,
        ..cluster.overwritten(&grant, container).await
    };
    let directory = cluster.client.directory();
    let mut containers = (1..).map(|index| ContainerId {
        index: ContainerIndex(index),
        ..container
    });
    let elsewhere = containers.find(|one| directory.shard_of(*one) != Some(group));
    let container = elsewhere.unwrap();
    let other = directory.shard_of(container).unwrap();
    (cluster.shard(other, Cluster::fence(&grant, container))).await;
    let [abandoned, by] = [1, 2].map(|sequence| BlobName {
        container,
        writer: grant.writer,
        sequence: Sequence(sequence),
    });
    cluster.index_and_pin(blob, [abandoned, by]).await;
    let shared = cluster.shared_soon().await;
    assert_eq!((shared.hooked, shared.queued), ([blob].into(), [].into()));
    assert_eq!(shared.unconfirmed.len(), 2);

    let references = vec![Reference {
        first_block: 0,
        blocks: 1,
        blob,
        unit: 0,
        unit_offset_blocks: 0,
        digest: digest(b"block"),
    }];
    let commit = commit(&grant, by);
    let write = Box::new(ReferenceCommit { commit, references });
    cluster.dedup(DedupCommand::Commit(write)).await;
    let shared = cluster.shared_soon().await;
    assert_eq!((shared.pins.len(), shared.unconfirmed.len()), (1, 0));

    let disk = grant.disk.disk;
    cluster.root(RootCommand::DeleteDisk { disk }).await;
    cluster.seconds(3).await;
    assert_eq!(cluster.shared_soon().await, Shared::default());
}
