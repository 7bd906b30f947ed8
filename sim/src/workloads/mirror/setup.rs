//! Pairs the clusters and creates the members, before any fault.

use hedgerow_admin::{AdminClient, DiskSpec, DiskType, HasPolicy as _, NewClass};
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, BucketConfig, BucketRequest, Edit, Encryption, NewBucket,
    ObjectError, PeerEdit, PeerReach, PeerReply, PeerRequest, PeerSecret, PlacementRule,
    Versioning,
};

use super::mount::{BLOCKS, block_bytes, offset};
use super::requests::unexpected;
use super::{SIDES, Sites, text};
use crate::failure::Failure;
use crate::plan::mirror::Member;

/// Each cluster's policy for the members.
const CLASS: &str = "mirrored";

impl Sites {
    pub(super) async fn set_up(&self) -> Result<(), Failure> {
        for side in 0..2 {
            let formed = || std::future::ready(self.check_formed(side));
            self.until("forming the clusters", formed).await?;
            self.create_class(side).await?;
        }
        self.pair().await?;
        for member in self.plan.members() {
            match member {
                Member::Disk(_) | Member::Share => self.create_disk(member).await?,
                Member::Bucket => self.create_bucket().await?,
            }
        }
        Ok(())
    }

    async fn ask_peers(&self, side: usize, request: PeerRequest) -> Result<PeerReply, String> {
        match self
            .ask(side, AdminRequest::Peers(Box::new(request)))
            .await?
        {
            AdminReply::Peers(reply) => Ok(*reply),
            other => unexpected(&other),
        }
    }

    async fn pair(&self) -> Result<(), Failure> {
        let invite = || async move {
            let request = PeerRequest::Invite {
                name: SIDES[1].into(),
                secret: PeerSecret::new(1),
                lifetime_seconds: 3600,
                addresses: Vec::new(),
            };
            match self.ask_peers(0, request).await? {
                PeerReply::Invited(ticket, _) => Ok(ticket),
                other => unexpected(&other),
            }
        };
        let add = PeerRequest::Add {
            name: SIDES[0].into(),
            ticket: self.until("inviting", invite).await?,
            secret: PeerSecret::new(2),
            addresses: Vec::new(),
        };
        self.insist(1, AdminRequest::Peers(Box::new(add))).await?;
        for side in 0..2 {
            let edit = PeerEdit {
                class: Edit::Set(CLASS.into()),
                ..PeerEdit::default()
            };
            let name = SIDES[1 - side].into();
            self.insist(
                side,
                AdminRequest::Peers(Box::new(PeerRequest::Set { name, edit })),
            )
            .await?;
        }
        let reach = || async move {
            match self.ask_peers(0, PeerRequest::List(None)).await? {
                PeerReply::Peers(peers) if peers[0].reach == Some(PeerReach::Both) => Ok(()),
                other => unexpected(&other),
            }
        };
        self.until("reaching the peer", reach).await
    }

    pub(super) async fn unpair(&self) -> Result<(), Failure> {
        for side in 0..2 {
            let remove = PeerRequest::Remove {
                name: SIDES[1 - side].into(),
                force: false,
            };
            self.insist(side, AdminRequest::Peers(Box::new(remove)))
                .await?;
        }
        Ok(())
    }

    fn check_formed(&self, side: usize) -> Result<(), String> {
        let (mut nodes, wanted) = (
            self.clusters[side].nodes(),
            usize::from(self.plan.nodes[side]),
        );
        nodes.retain(|(_, node)| {
            let directory = node.groups().directory();
            !directory.shards().is_empty() && directory.topology().nodes.len() == wanted
        });
        match nodes.len() {
            ready if ready == wanted => Ok(()),
            ready => Err(format!("{ready} nodes of {} are ready", SIDES[side])),
        }
    }

    fn addresses(&self, side: usize) -> Vec<String> {
        let cluster = &self.clusters[side];
        cluster
            .indexes()
            .into_iter()
            .map(|index| cluster.address(index))
            .collect()
    }

    pub(super) fn client(&self, side: usize) -> AdminClient {
        AdminClient::new(self.env.clone(), self.addresses(side)).expect("a client does not listen")
    }

    async fn create_class(&self, side: usize) -> Result<(), Failure> {
        let cipher = [Encryption::Aes256Gcm, Encryption::XChaCha20Poly1305][side];
        let mut form = self.plan.variety.forms[side];
        form.codec.take_if(|_| !self.plan.is_compressed[side]);
        let class = &NewClass {
            name: CLASS.into(),
            replication_factor: u8::try_from(self.plan.nodes[side]).ok(),
            placement: Some(PlacementRule::Agnostic),
            compression: Some(self.plan.is_compressed[side]),
            encryption: self.plan.is_encrypted.then_some(cipher),
            ..NewClass::default()
        }
        .or(form.policy());
        let (client, nonce) = (&self.client(side), Some(self.number()));
        let create = || async move {
            client
                .create_class(class.clone(), nonce)
                .await
                .map_err(text)
        };
        self.until("creating a class", create).await.map(drop)
    }

    async fn create_disk(&self, member: Member) -> Result<(), Failure> {
        let (disk_type, size_bytes) = match member {
            Member::Share => (DiskType::Nfs, 1 << 30),
            _ => (DiskType::default(), offset(member, BLOCKS)),
        };
        let spec = &DiskSpec {
            name: member.name(),
            disk_type,
            size_bytes,
            block_size: (member == Member::LARGE_DISK).then_some(block_bytes(member)),
            class: Some(CLASS.into()),
            ..DiskSpec::default()
        };
        let (client, nonce) = (&self.client(0), Some(self.number()));
        let create = || async move {
            client
                .provision_disk(spec.clone(), nonce)
                .await
                .map_err(text)
        };
        self.until("creating a disk", create).await.map(drop)
    }

    async fn create_bucket(&self) -> Result<(), Failure> {
        let mut new = NewBucket {
            nonce: self.number(),
            name: Member::Bucket.name(),
            partitions: Some(2),
            ..NewBucket::default()
        };
        new.settings.class = Edit::Set(CLASS.into());
        self.insist(
            0,
            AdminRequest::Buckets(BucketRequest::Create(Box::new(new))),
        )
        .await?;
        let configure = || self.on(0, self.any_node(0), enable_versioning);
        self.until("enabling versioning", configure).await
    }
}

async fn enable_versioning(node: Node) -> Result<(), String> {
    let bucket = node
        .objects()
        .bucket(&Member::Bucket.name())
        .await
        .map_err(text)?;
    let edit = |config: &mut BucketConfig| {
        config.versioning = Versioning::Enabled;
        Ok::<(), ObjectError>(())
    };
    bucket.configure(edit).await.map_err(text)
}
