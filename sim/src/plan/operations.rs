//! Client operations as data: which client does what, and when.

use hedgerow_jepsen::check::BlockOp;
use serde::{Deserialize, Serialize};

use crate::world::NodeIndex;

/// A client: a task beside a node's proxy, or an initiator that uses the node's portal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId {
    /// Where it runs, or whose portal it uses.
    pub node: NodeIndex,
    /// Which of the node's: [`ClientId::FORMER_HOLDER`], one of those of a rightful holder, or from
    /// [`ClientId::FIRST_INITIATOR`] on an initiator.
    pub client: u32,
}

impl ClientId {
    /// The client of a holder that does not know that it should be none.
    pub const FORMER_HOLDER: u32 = 0;

    /// The first of the initiators that use the node's portal, over iSCSI, from a machine of theirs.
    pub const FIRST_INITIATOR: u32 = 128;

    /// The unique, non-zero tag of this client's operation `number`.
    #[must_use]
    pub fn tag(self, number: u64) -> u64 {
        ((u64::from(self.node.0) + 1) << 48) | (u64::from(self.client) << 40) | (number + 1)
    }

    /// The node of the client that has made `tag`.
    pub(crate) fn node_of_tag(tag: u64) -> Option<NodeIndex> {
        u16::try_from((tag >> 48).checked_sub(1)?)
            .ok()
            .map(NodeIndex)
    }
}

/// What an operation does to its block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// Reads it.
    Read,
    /// Fills it with the operation's tag.
    Write,
    /// Writes, and cancels so long after the write began.
    WriteThenCancel {
        /// In microseconds.
        after_us: u64,
    },
    /// Zeroes it.
    Zero,
}

/// One operation of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientOperation {
    /// When it begins, from the beginning of the safety phase; later when its client is not ready.
    pub at_ns: u64,
    /// Where.
    pub node: NodeIndex,
    /// Whose; see [`ClientId`].
    pub client: u32,
    /// Its number among its client's, from zero.
    pub number: u64,
    /// Which block, the first if there are several.
    pub block: u64,
    /// How many blocks, one after the other.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub count: u64,
    /// What it does.
    pub deed: Op,
}

impl ClientOperation {
    /// Whose it is.
    #[must_use]
    pub fn id(&self) -> ClientId {
        ClientId {
            node: self.node,
            client: self.client,
        }
    }

    /// The tag of what it writes.
    #[must_use]
    pub fn tag(&self) -> u64 {
        self.id().tag(self.number)
    }

    /// How it stands in the history.
    #[must_use]
    pub fn recorded(&self) -> BlockOp {
        let (first_block, count) = (self.block, self.count);
        match self.deed {
            Op::Read => BlockOp::Read { first_block, count },
            Op::Zero => BlockOp::Zero { first_block, count },
            Op::Write | Op::WriteThenCancel { .. } => BlockOp::Write {
                first_block,
                count,
                tag: self.tag(),
            },
        }
    }
}

pub(crate) fn one() -> u64 {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_one(count: &u64) -> bool {
    *count == 1
}
