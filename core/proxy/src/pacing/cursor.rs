//! [`Cursor`]: where a pass over a container goes on.
//!
//! A pass walks the disk's own layer. If it finds nothing there that it can move, it
//! walks the layers of later disks of the family: a reverted clone refers to its ancestors' blobs.

use hedgerow_env::LayerId;
use hedgerow_protocol::RowPosition;

/// The page that a pass lists next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// A clone's layer; `None` for the disk's own.
    pub(crate) clone: Option<LayerId>,
    pub(crate) row: RowPosition,
    /// An earlier page has listed something that could be read.
    pub(crate) has_listed: bool,
}

impl Cursor {
    pub(crate) const FIRST: Self = Self {
        clone: None,
        row: RowPosition {
            first_block: 0,
            overwritten: None,
        },
        has_listed: false,
    };

    /// The start of the first of `layers`, which ascend, that follows this cursor's.
    pub(crate) fn next_layer(self, layers: &[LayerId]) -> Option<Self> {
        let next = layers.iter().find(|layer| Some(**layer) > self.clone)?;
        Some(Self {
            clone: Some(*next),
            row: RowPosition::default(),
            ..self
        })
    }
}
