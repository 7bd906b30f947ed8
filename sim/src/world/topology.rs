//! Where nodes stand, and how far apart: data centres hold racks, racks hold nodes.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A node of the world, numbered from zero in the order in which nodes were added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeIndex(pub u16);

impl NodeIndex {
    /// The machine of the initiators, as plans name it: it is none of a cluster's nodes.
    pub const INITIATORS: Self = Self(u16::MAX);

    /// As an index into a slice.
    #[must_use]
    pub fn position(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for NodeIndex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::INITIATORS => formatter.pad("initiators"),
            Self(number) => formatter.pad(&format!("#{number}")),
        }
    }
}

/// A node to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Its host name, unique in the world; the host part of its addresses.
    pub name: String,
    /// Its rack, named within the whole world.
    pub rack: String,
    /// Its data centre.
    pub dc: String,
    /// The directories at which it has further disks mounted; everything else lies on its first one.
    #[serde(default)]
    pub mounts: Vec<String>,
}

impl NodeSpec {
    /// A node called `name` in `rack` of `dc`.
    #[must_use]
    pub fn new(name: &str, rack: &str, dc: &str) -> Self {
        Self {
            name: name.to_owned(),
            rack: rack.to_owned(),
            dc: dc.to_owned(),
            mounts: Vec::new(),
        }
    }

    /// The same with further disks, one mounted at each of these directories.
    #[must_use]
    pub fn with_disks_at(self, mounts: Vec<String>) -> Self {
        Self { mounts, ..self }
    }
}

/// A one-way delay, drawn uniformly for each message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// The least.
    pub minimum_ns: u64,
    /// What is added at most.
    pub jitter_ns: u64,
}

impl Latency {
    /// From `minimum_us` to `minimum_us + jitter_us` microseconds.
    #[must_use]
    pub const fn microseconds(minimum_us: u64, jitter_us: u64) -> Self {
        Self {
            minimum_ns: minimum_us * 1_000,
            jitter_ns: jitter_us * 1_000,
        }
    }
}

/// The latency matrix: by how much of the topology two nodes share, and which data centres they are in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyMatrix {
    /// Within a node.
    pub same_node: Latency,
    /// Within a rack.
    pub same_rack: Latency,
    /// Between racks of a data centre.
    pub same_dc: Latency,
    /// Between data centres.
    pub cross_dc: Latency,
    /// Between half of all pairs of data centres, where these are not all equally far apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub far_dc: Option<Latency>,
}

impl Default for LatencyMatrix {
    fn default() -> Self {
        Self {
            same_node: Latency::microseconds(8, 4),
            same_rack: Latency::microseconds(40, 30),
            same_dc: Latency::microseconds(120, 100),
            cross_dc: Latency::microseconds(2_000, 500),
            far_dc: None,
        }
    }
}

impl LatencyMatrix {
    /// The latency from one place to another.
    #[must_use]
    pub fn between(&self, from: &NodeSpec, to: &NodeSpec) -> Latency {
        if from.name == to.name {
            self.same_node
        } else if from.dc != to.dc {
            let far = self.far_dc.filter(|_| are_far(&from.dc, &to.dc));
            far.unwrap_or(self.cross_dc)
        } else if from.rack == to.rack {
            self.same_rack
        } else {
            self.same_dc
        }
    }
}

/// The latency between two named data centres, in both directions. It overrides the [`LatencyMatrix`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SiteLatency {
    /// The names of the data centres.
    pub between: [String; 2],
    /// One way.
    pub latency: Latency,
}

impl SiteLatency {
    /// Whether it is the latency between these data centres, in either order.
    pub(crate) fn connects(&self, one: &str, other: &str) -> bool {
        self.between == [one, other] || self.between == [other, one]
    }
}

/// Chance decides by the names of two data centres, whichever of them comes first.
fn are_far(one: &str, other: &str) -> bool {
    let hash = |name: &str| xxh3_64(name.as_bytes());
    xxh3_64(&(hash(one) ^ hash(other)).to_le_bytes()).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_data_centres_are_farther_apart_and_both_ways() {
        let far = Latency::microseconds(25_000, 0);
        let matrix = LatencyMatrix {
            far_dc: Some(far),
            ..LatencyMatrix::default()
        };
        let nodes: Vec<NodeSpec> = (0..5)
            .map(|dc| NodeSpec::new(&format!("node-{dc}"), "rack", &format!("dc-{dc}")))
            .collect();
        let mut far_pairs = 0;
        for one in &nodes {
            for other in &nodes {
                let between = matrix.between(one, other);
                assert_eq!(between, matrix.between(other, one));
                far_pairs += u8::from(between == far);
            }
        }
        assert!((2..20).contains(&far_pairs), "{far_pairs} of 20");
    }
}
