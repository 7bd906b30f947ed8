//! OpenAPI schemas of the protocol's types that appear in JSON forms.
//!
//! A form names one with `#[schema(value_type = schema::Policy)]`. The conversions are exhaustive,
//! so a new field or variant of the original does not compile until it is added here.

use hedgerow_protocol as protocol;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa::openapi::schema::{Object, ObjectBuilder, SchemaType, Type};

macro_rules! mirror_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl From<protocol::$name> for $name {
            fn from(original: protocol::$name) -> Self {
                match original {
                    $(protocol::$name::$variant => Self::$variant,)+
                }
            }
        }
    };
}

mirror_enum! {
    /// Whether a disk can be attached.
    DiskState {
        /// It can.
        Ready,
        /// It is deleted, and its space is being reclaimed.
        Deleting,
        /// It is deleted, and can be undeleted.
        Trashed,
    }
}

mirror_enum! {
    /// Whether a node can be used.
    NodeState {
        /// It answers.
        Up,
        /// It has not answered for a while.
        Down,
        /// It is being emptied.
        Draining,
    }
}

mirror_enum! {
    /// The kind of device that stores data.
    Residence {
        /// Rotating disks.
        Hdd,
        /// Flash.
        Flash,
        /// For a disk only: each container on flash or HDD, by its use.
        Auto,
    }
}

mirror_enum! {
    /// Whether copies are spread over nodes, racks or data centres.
    PlacementRule {
        /// Distinct nodes, in different racks where that costs no capacity.
        Agnostic,
        /// As many racks as possible.
        RackAware,
        /// As many data centres as possible, then racks.
        DataCentreAware,
    }
}

mirror_enum! {
    /// A compression algorithm.
    Codec {
        /// Snappy: the fastest.
        Snappy,
        /// Zstandard: it saves more, and costs more CPU time.
        Zstd,
    }
}

/// The data and parity fragments of an erasure code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub enum ErasureScheme {
    /// Two data fragments and one parity fragment.
    #[serde(rename = "2+1")]
    TwoPlusOne,
    /// Two data fragments and two parity fragments.
    #[serde(rename = "2+2")]
    TwoPlusTwo,
    /// Four data fragments and two parity fragments.
    #[serde(rename = "4+2")]
    FourPlusTwo,
}

/// An erasure scheme, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub enum ErasureSetting {
    /// Two data fragments and one parity fragment.
    #[serde(rename = "2+1")]
    TwoPlusOne,
    /// Two data fragments and two parity fragments.
    #[serde(rename = "2+2")]
    TwoPlusTwo,
    /// Four data fragments and two parity fragments.
    #[serde(rename = "4+2")]
    FourPlusTwo,
    /// All data is stored as copies.
    #[serde(rename = "off")]
    Off,
}

mirror_enum! {
    /// How a disk's data is encrypted.
    Encryption {
        /// It is not.
        None,
        /// With XChaCha20-Poly1305.
        #[serde(rename = "xchacha20-poly1305")]
        XChaCha20Poly1305,
        /// With AES-256-GCM.
        #[serde(rename = "aes-256-gcm")]
        Aes256Gcm,
    }
}

mirror_enum! {
    /// Why copies are being made.
    ActivityKind {
        /// Copies were lost.
        Rebuild,
        /// A node is draining.
        Drain,
        /// A disk's policy was changed.
        Policy,
        /// Pools are filled unevenly.
        Rebalance,
    }
}

/// The policy of a virtual disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Policy {
    /// The number of copies.
    #[schema(minimum = 1, maximum = 6)]
    replication_factor: u8,
    /// How they are spread.
    placement: PlacementRule,
    /// The logical block size in bytes: 512, 4096 or 65536.
    block_size: u32,
    /// The kind of device that stores the data.
    residence: Residence,
    /// Whether new writes are compressed.
    compression: bool,
    /// The cipher with which proxies encrypt its data.
    encryption: Encryption,
    /// Whether equal blocks are stored once.
    deduplication: bool,
    /// Whether proxies cache its blocks on their local flash.
    client_cache: bool,
    /// Several proxies may read and write it at once.
    clustered: bool,
}

impl From<protocol::Policy> for Policy {
    fn from(original: protocol::Policy) -> Self {
        let protocol::Policy {
            replication_factor,
            placement,
            block_size,
            residence,
            compression,
            encryption,
            deduplication,
            client_cache,
            clustered,
        } = original;
        Self {
            replication_factor,
            placement: placement.into(),
            block_size,
            residence: residence.into(),
            compression,
            encryption: encryption.into(),
            deduplication,
            client_cache,
            clustered,
        }
    }
}

/// The schema of an optional block size in a request.
pub(crate) fn block_size() -> Object {
    ObjectBuilder::new()
        .description(Some(
            "The logical block size in bytes. A new disk or class has 512 by default.",
        ))
        .schema_type(SchemaType::from_iter([Type::Integer, Type::Null]))
        .enum_values(Some([Some(512), Some(4096), Some(65536), None]))
        .build()
}
