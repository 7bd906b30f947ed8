//! [`Scheme`]: the shape of an erasure code, and the containers that hold its fragments.
//!
//! A container's coded blobs lie in its *companion*, whose id has the scheme in the top byte of the disk id.
//! A companion has its own members, epoch and blobs. The map, fence and sequences are those of its *home*.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{ContainerId, VirtualDiskId};

/// Disk ids count up from 1, and never reach this byte.
const SCHEME_SHIFT: u32 = 56;

/// How many data and parity fragments a coded blob has. They are ordered by the losses that they survive,
/// and then by the space that they save.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Scheme {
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

impl Scheme {
    /// Every scheme.
    pub const ALL: &'static [Self] = &[Self::TwoPlusOne, Self::TwoPlusTwo, Self::FourPlusTwo];

    /// Its number in stored formats: 16 k + m.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::TwoPlusOne => 0x21,
            Self::TwoPlusTwo => 0x22,
            Self::FourPlusTwo => 0x42,
        }
    }

    /// The scheme of this [`Scheme::number`].
    #[inline]
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.number() == number)
    }

    /// k: the data fragments. Any so many fragments decode a blob.
    #[must_use]
    pub const fn data(self) -> u8 {
        self.number() >> 4
    }

    /// m: the parity fragments, and so the losses that a blob survives.
    #[must_use]
    pub const fn parity(self) -> u8 {
        self.number() & 0xf
    }

    /// k + m: the nodes that it needs.
    #[must_use]
    pub const fn width(self) -> u8 {
        self.data() + self.parity()
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}+{}", self.data(), self.parity())
    }
}

impl FromStr for Scheme {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|it| it.to_string() == text.trim());
        let unknown = || format!("the erasure scheme {text:?} is not offered: use 2+1, 2+2 or 4+2");
        found.copied().ok_or_else(unknown)
    }
}

impl VirtualDiskId {
    /// The disk itself, if this is the disk id of a companion.
    #[inline]
    #[must_use]
    pub fn home(self) -> Self {
        match self.scheme() {
            Some(_) => Self(self.0 & ((1 << SCHEME_SHIFT) - 1)),
            None => self,
        }
    }

    #[inline]
    fn scheme(self) -> Option<Scheme> {
        match self.0.to_be_bytes()[0] {
            0 => None,
            number => Scheme::from_number(number),
        }
    }
}

impl ContainerId {
    /// The scheme of a companion; `None` for a container of copies.
    #[inline]
    #[must_use]
    pub fn scheme(self) -> Option<Scheme> {
        self.disk.scheme()
    }

    /// The container that has the map and the fence: itself, unless it is a companion.
    #[inline]
    #[must_use]
    pub fn home(self) -> Self {
        let disk = self.disk.home();
        Self { disk, ..self }
    }

    /// The companion of its home for `scheme`.
    #[must_use]
    pub fn companion(self, scheme: Scheme) -> Self {
        let disk = VirtualDiskId(self.disk.home().0 | u64::from(scheme.number()) << SCHEME_SHIFT);
        Self { disk, ..self }
    }

    /// Every companion that its home can have.
    pub fn companions(self) -> impl Iterator<Item = Self> + Clone {
        Scheme::ALL.iter().map(move |it| self.companion(*it))
    }

    /// The members at distinct positions that a read of one of its blobs needs: k, or one copy.
    #[must_use]
    pub fn read_quorum(self) -> u8 {
        self.scheme().map_or(1, Scheme::data)
    }
}
