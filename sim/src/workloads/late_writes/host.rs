//! [`Host`]: one connection of NBD, iSCSI or NVMe/TCP, which can have hundreds of writes outstanding.
//!
//! Dropping a host closes its sockets, behind all that it has sent.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::Env;
use hedgerow_iscsi::initiator::{self, CommandError, InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;
use hedgerow_nbd::client::{self as nbd, Answer};
use hedgerow_nvme::host::{self as nvme, Controller, HostConfig, discover};

use super::trial::{BLOCKS, RETRY_PAUSE_MS, Trial};
use crate::workloads::hosts::nvme::valve::{Hold, Valve};
use crate::world::{NBD_PORT, NodeIndex};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a host that gives up has sent writes before.
const FLOOD_TIME: Duration = Duration::from_millis(300);
const NQN: &str = "nqn.2026-11.io.hedgerow.sim:late";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Nbd,
    Iscsi,
    Nvme,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    Done,
    Failed,
    /// The connection has ended.
    Closed,
}

enum Link {
    Nbd(Box<nbd::Client>),
    Iscsi(InitiatorSession),
    Nvme(Controller),
}

pub(super) struct Host<'a> {
    trial: &'a Trial,
    link: Link,
    valve: Arc<Valve>,
}

impl<'a> Host<'a> {
    /// Retries until `node` accepts it.
    pub(super) async fn connect(trial: &'a Trial, protocol: Protocol, node: NodeIndex) -> Self {
        loop {
            if let Some(host) = Self::try_connect(trial, protocol, node).await {
                return host;
            }
            let text = format!("{node} refuses {protocol:?} for {}", trial.disk);
            trial.console.note(text);
            trial.pause(RETRY_PAUSE_MS).await;
        }
    }

    pub(super) async fn try_connect(
        trial: &'a Trial,
        protocol: Protocol,
        node: NodeIndex,
    ) -> Option<Self> {
        let (valve, env) = Valve::before(&trial.env);
        let connecting = Box::pin(Link::open(trial, &env, protocol, node));
        let link = env.timeout(CONNECT_TIMEOUT, connecting).await.ok()??;
        Some(Self { trial, link, valve })
    }

    /// Fills one block with `byte`.
    pub(super) async fn write(&mut self, block: u64, byte: u8) -> Reply {
        self.write_all(&[block], 1, byte).await
    }

    /// Sends a write of `block_count` blocks at each of `blocks` without waiting, and then waits
    /// for all replies.
    pub(super) async fn write_all(&mut self, blocks: &[u64], block_count: u32, byte: u8) -> Reply {
        let (trial, data) = (self.trial, self.trial.contents(block_count, byte));
        let addresses = blocks.iter().map(|block| trial.address(*block));
        let replies = match &mut self.link {
            Link::Nbd(client) => {
                let offsets = addresses.map(|address| address * u64::from(trial.policy.block_size));
                let writes = offsets.map(|offset| nbd::Command::Write(offset, data.clone()));
                pipeline(client, writes.collect()).await
            }
            Link::Iscsi(session) => {
                let writes = addresses.map(|first_block| {
                    session.perform(initiator::Command::Write {
                        first_block,
                        block_count,
                        data: data.clone(),
                    })
                });
                let answers = join_all(writes.collect::<Vec<_>>()).await;
                let reply = |answer| match answer {
                    Ok(_) => Reply::Done,
                    Err(CommandError::Unknown) => Reply::Closed,
                    Err(_) => Reply::Failed,
                };
                answers.into_iter().map(reply).collect()
            }
            Link::Nvme(controller) => {
                let writes = addresses.map(|first_block| {
                    let data = data.clone();
                    controller.perform(nvme::Command::Write { first_block, data })
                });
                let answers = join_all(writes.collect::<Vec<_>>()).await;
                let reply = |answer: Result<_, _>| answer.map_or(Reply::Failed, |_| Reply::Done);
                answers.into_iter().map(reply).collect()
            }
        };
        let failure = replies.into_iter().find(|reply| *reply != Reply::Done);
        failure.unwrap_or(Reply::Done)
    }

    /// Sends `count` writes of `block_count` blocks, all over the blocks in use, and stops waiting
    /// for their replies.
    pub(super) async fn flood(&mut self, count: u64, block_count: u32, byte: u8) {
        let step = u64::from(block_count);
        let blocks = Vec::from_iter((0..count).map(|number| number * step % (BLOCKS - step + 1)));
        let (env, writing) = (
            self.trial.env.clone(),
            self.write_all(&blocks, block_count, byte),
        );
        let _answered_or_not = env.timeout(FLOOD_TIME, writing).await;
    }

    /// The first byte of a block. Only an NBD host reads.
    pub(super) async fn read(&mut self, block: u64) -> Option<u8> {
        let Link::Nbd(client) = &mut self.link else {
            unreachable!("the trials read over NBD");
        };
        let length = self.trial.policy.block_size;
        let offset = self.trial.address(block) * u64::from(length);
        match client.perform(nbd::Command::Read(offset, length)).await {
            Ok(Answer::Data(data)) => Some(data[0]),
            _ => None,
        }
    }

    /// The client program sends nothing more, not even the answer to a ping. Its sockets stay open.
    pub(super) fn freeze(&self) {
        self.valve.close(Hold {
            after_writes: 0,
            includes_admin: true,
        });
    }
}

impl Drop for Host<'_> {
    fn drop(&mut self) {
        self.valve.open();
    }
}

impl Link {
    async fn open(trial: &Trial, env: &Env, protocol: Protocol, node: NodeIndex) -> Option<Self> {
        let (cluster, disk) = (&trial.cluster, &trial.disk);
        match protocol {
            Protocol::Nbd => {
                let address = format!("{}:{NBD_PORT}", cluster.world().spec(node).name);
                let client = nbd::Client::connect(env, &address, disk, true).await.ok()?;
                Some(Self::Nbd(Box::new(client)))
            }
            Protocol::Iscsi => {
                let target = target_name(disk).expect("a plain name");
                let config = InitiatorConfig::new("iqn.2026-11.io.hedgerow.sim:late", &target);
                let portal = cluster.portal(node);
                let session = InitiatorSession::connect(env, &portal, config).await.ok()?;
                session.geometry().await.ok()?;
                Some(Self::Iscsi(session))
            }
            Protocol::Nvme => {
                let address = cluster.nvme_address(node);
                let prefix = format!("nqn.2026-11.io.hedgerow:{disk}:");
                let found = discover(&trial.env, &address, NQN).await.ok()?;
                let subsystem = found.iter().find(|name| name.starts_with(&prefix))?;
                let config = HostConfig::new(NQN, subsystem);
                let controller = Controller::connect(env, &address, &config).await.ok()?;
                let mut namespace = controller.namespace();
                while !namespace.is_optimized {
                    namespace = controller.changed(namespace).await.ok()?;
                }
                Some(Self::Nvme(controller))
            }
        }
    }
}

async fn pipeline(client: &mut nbd::Client, commands: Vec<nbd::Command>) -> Vec<Reply> {
    let (count, mut replies) = (commands.len(), Vec::new());
    for command in commands {
        if client.send(command).await.is_err() {
            return vec![Reply::Closed];
        }
    }
    while replies.len() < count {
        replies.push(match client.receive().await {
            Ok((_, Answer::Done)) => Reply::Done,
            Ok(_) => Reply::Failed,
            Err(_) => return vec![Reply::Closed],
        });
    }
    replies
}
