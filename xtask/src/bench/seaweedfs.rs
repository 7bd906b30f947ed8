//! SeaweedFS as a peer for S3: one process, which keeps one copy and does not sync it.

use std::net::TcpStream;
use std::path::Path;

use super::figures::{Figures, Role, Target};
use super::meter::measure;
use super::options::AwaitFlush;
use super::process::{COMMAND_TIMEOUT, Folder, wait_for};
use super::rounds::{Plan, System};
use super::s3::{BUCKET, Gateway};
use super::workload::{Protocol, Workload};
use crate::run::Background;
use crate::seaweedfs::{ACCESS_KEY, SECRET_KEY, server};

pub(super) const NAME: &str = "seaweedfs";

pub(super) struct SeaweedFs {
    // Fields are dropped in this order: the process ends before its directory goes.
    process: Background,
    folder: Folder,
    gateway: Gateway,
}

impl SeaweedFs {
    /// Starts it, and fills its bucket.
    pub(super) fn start(parent: &Path) -> anyhow::Result<Self> {
        let folder = Folder::create(parent.join(NAME))?;
        let (mut command, port) = server(folder.path(), 1024)?;
        let process = folder.spawn("weed", &mut command)?;
        let gateway = Gateway {
            bucket: BUCKET,
            address: format!("127.0.0.1:{port}"),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        };
        wait_for("SeaweedFS to listen", COMMAND_TIMEOUT, || {
            process.running()?;
            Ok(TcpStream::connect(&gateway.address).ok())
        })?;
        gateway.fill(&folder)?;
        Ok(Self {
            process,
            folder,
            gateway,
        })
    }
}

impl System for SeaweedFs {
    fn targets(&self, _: &Plan, workload: Workload) -> Vec<Target> {
        let target = Target {
            system: NAME.into(),
            role: Role::Peer,
            protocol: Protocol::S3,
            profile: None,
        };
        Vec::from_iter(workload.is_plain().then_some(target))
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        Ok(vec![self.process.running()?])
    }

    fn run(&mut self, plan: &Plan, _: &Target, workload: Workload) -> anyhow::Result<Figures> {
        let (daemons, client) = (self.daemons()?, self.gateway.client(workload, plan.seconds));
        measure(
            &self.folder,
            &daemons,
            client,
            plan.seconds,
            AwaitFlush::None,
        )
    }
}
