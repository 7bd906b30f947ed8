//! How a node secures its connections, and when its certificates expire.
//!
//! The report travels as a field of the node's first [`PoolReport`], which `status` collects anyway
//! and which a node of an earlier release passes on unchanged.

use std::collections::BTreeSet;

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, PoolReport, decode, encode};

/// The fields of a [`SecurityReport`] about the files with which its gateways use another authority.
const TAG_GATEWAY_EXPIRY: u16 = 284;
const TAG_GATEWAY_PROBLEM: u16 = 285;
/// The outside authority of hosts that expires first: when, and its name.
const TAG_HOST_AUTHORITY_EXPIRY: u16 = 300;
const TAG_HOST_AUTHORITY_NAME: u16 = 301;
/// The field of a [`SecurityReport`] that holds its [`Expiries`].
const TAG_EXPIRIES: u16 = 442;
const PROBLEM_CHARACTERS_MAX: usize = 200;
/// Most expiries of one kind that a node reports. The earliest are kept.
const EXPIRIES_MAX: usize = 256;

/// The field of a node's first [`PoolReport`] that holds its [`SecurityReport`].
pub const TAG_SECURITY: u16 = 32;

/// Whether a node uses TLS for RPC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Plaintext only.
    #[default]
    Off,
    /// TLS with peers that have it, plaintext with the others.
    Permissive,
    /// TLS only.
    Required,
}

impl TlsMode {
    /// Its name in the configuration and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Permissive => "permissive",
            Self::Required => "required",
        }
    }
}

/// When a certificate that a node uses expires.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Expiry {
    /// When.
    pub expires: WallTime,
    /// Its use, as alerts and metrics name it. Text, so that a later release can add kinds.
    pub kind: String,
    /// Tells several of one kind apart; otherwise empty.
    pub name: String,
}

/// The expiries that have no field of their own in a [`SecurityReport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiries(pub Vec<Expiry>);

/// The transport security of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityReport {
    /// Whether its RPC uses TLS.
    pub mode: TlsMode,
    /// Whether its RPC listens beyond loopback.
    pub exposed: bool,
    /// When its certificate expires; `None` without TLS.
    pub certificate_expires: Option<WallTime>,
    /// When the cluster's authority expires; `None` without TLS.
    pub authority_expires: Option<WallTime>,
    /// When the certificate of its REST API expires, if that has one of its own.
    pub api_certificate_expires: Option<WallTime>,
    /// Later fields: [`SecurityReport::set_gateways`], [`SecurityReport::set_host_authority`] and
    /// [`SecurityReport::set_expiries`].
    pub extensions: Extensions,
}

impl SecurityReport {
    /// Whether other hosts can use its RPC without authentication.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.exposed && self.mode != TlsMode::Required
    }

    /// Sets when the gateways' own certificate expires, and why their changed files are not used.
    pub fn set_gateways(&mut self, expires: Option<WallTime>, problem: Option<&str>) {
        let expires = expires.map(|time| time.0.to_le_bytes().to_vec());
        let problem = problem.map(|text| text.chars().take(PROBLEM_CHARACTERS_MAX));
        let problem = problem.map(|text| String::from_iter(text).into_bytes());
        for (tag, value) in [
            (TAG_GATEWAY_EXPIRY, expires),
            (TAG_GATEWAY_PROBLEM, problem),
        ] {
            match value {
                Some(value) => self.extensions.set(tag, value),
                None => self.extensions.remove(tag),
            }
        }
    }

    /// When the certificate of its NBD and NFS gateways expires, if they have one of their own.
    #[must_use]
    pub fn gateway_certificate_expires(&self) -> Option<WallTime> {
        let field = self.extensions.get(TAG_GATEWAY_EXPIRY)?;
        Some(WallTime(u64::from_le_bytes(field.try_into().ok()?)))
    }

    /// Why its gateways do not use their changed files.
    #[must_use]
    pub fn gateway_problem(&self) -> Option<&str> {
        std::str::from_utf8(self.extensions.get(TAG_GATEWAY_PROBLEM)?).ok()
    }

    /// Sets the expiry and the name of the authority in `tls.host_authorities` that expires first.
    pub fn set_host_authority(&mut self, first: Option<(WallTime, &str)>) {
        let Some((expires, name)) = first else {
            self.extensions.remove(TAG_HOST_AUTHORITY_EXPIRY);
            return self.extensions.remove(TAG_HOST_AUTHORITY_NAME);
        };
        let name = String::from_iter(name.chars().take(PROBLEM_CHARACTERS_MAX));
        self.extensions.set_time(TAG_HOST_AUTHORITY_EXPIRY, expires);
        self.extensions.set(TAG_HOST_AUTHORITY_NAME, name.into());
    }

    /// The expiry and the name of the authority in its `tls.host_authorities` that expires first.
    #[must_use]
    pub fn host_authority(&self) -> Option<(WallTime, &str)> {
        let name = std::str::from_utf8(self.extensions.get(TAG_HOST_AUTHORITY_NAME)?).ok()?;
        Some((self.extensions.time(TAG_HOST_AUTHORITY_EXPIRY)?, name))
    }

    fn further_expiries(&self) -> Vec<Expiry> {
        let field = self.extensions.get(TAG_EXPIRIES);
        let list = field.and_then(|field| decode::<Expiries>(field).ok());
        list.unwrap_or_default().0
    }

    /// Replaces the further expiries of `kind` by these times and names. Of several with one name
    /// the earliest counts.
    pub fn set_expiries(&mut self, kind: &str, mut new: Vec<(WallTime, String)>) {
        new.sort();
        let mut names = BTreeSet::new();
        let new = new.into_iter().map(|(expires, name)| Expiry {
            expires,
            kind: kind.into(),
            name: name.chars().take(PROBLEM_CHARACTERS_MAX).collect(),
        });
        let new = new.filter(|one| names.insert(one.name.clone()));
        let mut all = self.further_expiries();
        all.retain(|one| one.kind != kind);
        all.extend(new.take(EXPIRIES_MAX));
        match all.is_empty() {
            true => self.extensions.remove(TAG_EXPIRIES),
            false => (self.extensions).set(TAG_EXPIRIES, encode(&Expiries(all)).to_vec()),
        }
    }

    /// Every expiry in the report.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        let unnamed = |time: Option<WallTime>| Some((time?, ""));
        let own = [
            ("node", unnamed(self.certificate_expires)),
            ("authority", unnamed(self.authority_expires)),
            ("api", unnamed(self.api_certificate_expires)),
            ("gateway", unnamed(self.gateway_certificate_expires())),
            ("host_authority", self.host_authority()),
        ];
        let own = own.into_iter().filter_map(|(kind, found)| {
            found.map(|(expires, name)| Expiry {
                expires,
                kind: kind.into(),
                name: name.into(),
            })
        });
        own.chain(self.further_expiries()).collect()
    }

    /// Adds the report to a node's `pools`.
    pub fn attach_to(&self, pools: &mut [PoolReport]) {
        if let Some(first) = pools.first_mut() {
            first.extensions.set(TAG_SECURITY, encode(self).to_vec());
        }
    }

    /// The report in a node's `pools`; `None` from a node of an earlier release.
    #[must_use]
    pub fn attached_to(pools: &[PoolReport]) -> Option<Self> {
        decode(pools.first()?.extensions.get(TAG_SECURITY)?).ok()
    }
}

envelope! { SecurityReport = 106 v 1, Expiries = 592 v 1 }
