//! [`HostLogins`]: a disk's demand for TLS and its NVMe secrets, or the demands of a share's exports.
//!
//! Invariants: a disk that has a login for one protocol is served over another only with a login for
//! that one; the field is critical, so a node that does not know it serves the disk to nobody; a
//! request from a release without TLS removes no demand from an export that it keeps.

use std::fmt;
use std::net::IpAddr;

use hedgerow_env::{HostSecurity, TenantId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    AccessRules, CRITICAL_TAG, CodecError, DiskEdit, EXTENSIONS_BYTES_MAX, Edit, ExportRule,
    Extensions, HasSecrets, IpRange, NvmeKey, TenancyReport, TlsDemand, decode, encode,
    is_wrapped_secret,
};

/// The field of [`AccessRules`] that holds the envelope [`HostLogins`]. In a [`TenancyReport`] it
/// holds the same with empty secrets.
pub const TAG_HOST_LOGINS: u16 = CRITICAL_TAG | 280;
/// The field of a [`DiskEdit`] that holds the envelope [`HostLoginsEdit`].
pub const TAG_HOST_LOGINS_EDIT: u16 = CRITICAL_TAG | 281;
/// The field of a [`DiskEdit`], without a value, that says that its exports demand no TLS. It is not
/// critical, so that older nodes take such exports.
pub const TAG_EXPORTS_WITHOUT_TLS: u16 = 282;

/// The rules leave this much of a disk entry's extensions to its other fields.
const OTHER_FIELDS_BYTES: usize = 512;

/// The demand of each export that has one, by the export's range.
pub type ExportDemands = Vec<(Option<IpRange>, TlsDemand)>;

/// An NVMe secret in the text of [`NvmeKey`]. The root may hold it [wrapped](HasSecrets).
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NvmeSecret(pub String);

impl fmt::Debug for NvmeSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// What hosts must prove beyond CHAP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostLogins {
    /// What NBD demands: nothing, or mutual TLS.
    pub nbd: TlsDemand,
    /// What an NVMe host must prove.
    pub nvme_secret: Option<NvmeSecret>,
    /// What the controller proves to an NVMe host that asks. Only beside `nvme_secret`.
    pub nvme_controller_secret: Option<NvmeSecret>,
    /// Of a share.
    pub exports: ExportDemands,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl HostLogins {
    /// The demand of the export for `range`.
    #[must_use]
    pub fn of_export(&self, range: Option<IpRange>) -> TlsDemand {
        let found = self.exports.iter().find(|(own, _)| *own == range);
        found.map(|(_, demand)| demand.clone()).unwrap_or_default()
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &NvmeSecret> {
        self.nvme_secret.iter().chain(&self.nvme_controller_secret)
    }

    pub(crate) fn check_for_disk(&self) -> Result<(), String> {
        if !self.exports.is_empty() || self.nbd == TlsDemand::Tls {
            return Err("only a share has exports".into());
        }
        for secret in self.secrets().filter(|it| !is_wrapped_secret(&it.0)) {
            NvmeKey::parse(&secret.0)?;
        }
        match (&self.nvme_secret, &self.nvme_controller_secret) {
            (None, Some(_)) => Err("an NVMe controller secret needs an NVMe secret as well".into()),
            // With one secret for both, either side could pose as the other.
            (Some(host), Some(controller)) if host == controller => {
                Err("the NVMe secrets of the host and the controller must differ".into())
            }
            _ => self.nbd.check(),
        }
    }

    pub(crate) fn check_for_share(&self, exports: &[ExportRule]) -> Result<(), String> {
        if self.nbd != TlsDemand::None || self.secrets().next().is_some() {
            let reason = "a share demands TLS in its exports (CLI: `--export 10.0.0.0/24,mtls`), \
                 and has no NVMe secret";
            return Err(reason.into());
        }
        for (range, demand) in &self.exports {
            if !exports.iter().any(|rule| rule.range == *range) {
                return Err("TLS is demanded of an export that the share does not have".into());
            }
            demand.check()?;
        }
        Ok(())
    }
}

impl HasSecrets for HostLogins {
    fn secret_kind(&self) -> &'static str {
        "nvme"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        let all = (self.nvme_secret.iter_mut()).chain(&mut self.nvme_controller_secret);
        all.map(|secret| &mut secret.0).collect()
    }
}

/// A change to the [`HostLogins`] of a disk or share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostLoginsEdit {
    /// Whether NBD demands mutual TLS. `false` removes the hosts too.
    pub require_tls: Option<bool>,
    /// The hosts that may use NBD; empty for any. A name turns `require_tls` on.
    pub hosts: Option<Vec<String>>,
    /// Clearing it clears the controller's secret too.
    pub nvme_secret: Edit<NvmeSecret>,
    /// What the controller proves.
    pub nvme_controller_secret: Edit<NvmeSecret>,
    /// The demands of the exports that the same request gives.
    pub exports: ExportDemands,
}

impl HostLoginsEdit {
    fn applied_to(&self, mut logins: HostLogins) -> HostLogins {
        let hosts = self.hosts.as_deref();
        let is_named = hosts.is_some_and(|hosts| !hosts.is_empty());
        let is_required = (self.require_tls).unwrap_or(logins.nbd != TlsDemand::None);
        logins.nbd = match is_required || is_named {
            true => TlsDemand::mutual(hosts.unwrap_or(logins.nbd.hosts())),
            false => TlsDemand::None,
        };
        logins.nvme_secret = self.nvme_secret.applied_to(logins.nvme_secret);
        let controller = (logins.nvme_controller_secret).filter(|_| logins.nvme_secret.is_some());
        logins.nvme_controller_secret = self.nvme_controller_secret.applied_to(controller);
        logins
    }
}

impl DiskEdit {
    /// `None` if the request has no such part, or that cannot be decoded.
    #[must_use]
    pub fn logins(&self) -> Option<HostLoginsEdit> {
        decode(self.extensions.get(TAG_HOST_LOGINS_EDIT)?).ok()
    }

    /// Adds that part, after any exports. Unless it changes nothing, the request then needs a node
    /// that knows feature level 24.
    pub fn set_logins(&mut self, edit: &HostLoginsEdit) {
        if *edit != HostLoginsEdit::default() {
            (self.extensions).set(TAG_HOST_LOGINS_EDIT, encode(edit).to_vec());
        } else if self.share().is_some_and(|share| share.exports.is_some()) {
            self.extensions.set(TAG_EXPORTS_WITHOUT_TLS, Vec::new());
        }
    }

    /// Applies its logins to `rules`. Logins that cannot be read stay as they are.
    pub(crate) fn apply_logins(&self, rules: &mut AccessRules) {
        let (Ok(present), edit) = (rules.logins(), self.logins()) else {
            return;
        };
        let knows_tls = edit.is_some() || self.extensions.get(TAG_EXPORTS_WITHOUT_TLS).is_some();
        let edit = edit.unwrap_or_default();
        let mut logins = edit.applied_to(present);
        match self.share().and_then(|share| share.exports) {
            Some(_) if knows_tls => logins.exports = edit.exports,
            Some(kept) => (logins.exports).retain(|one| kept.iter().any(|it| it.range == one.0)),
            None => {}
        }
        rules.set_logins(&logins);
    }
}

impl AccessRules {
    /// The logins beyond CHAP.
    ///
    /// # Errors
    /// They cannot be read: the disk must not be exported.
    pub fn logins(&self) -> Result<HostLogins, CodecError> {
        let field = self.extensions.get(TAG_HOST_LOGINS);
        field.map_or_else(|| Ok(HostLogins::default()), decode)
    }

    /// Replaces them. The default ones take no space.
    pub fn set_logins(&mut self, logins: &HostLogins) {
        match *logins == HostLogins::default() {
            true => self.extensions.remove(TAG_HOST_LOGINS),
            false => (self.extensions).set(TAG_HOST_LOGINS, encode(logins).to_vec()),
        }
    }

    /// Whether they have any, and so need [`crate::LEVEL_HOST_LOGINS`].
    #[must_use]
    pub fn has_logins(&self) -> bool {
        self.extensions.get(TAG_HOST_LOGINS).is_some()
    }

    /// Whether iSCSI serves the disk: it has CHAP, or no login at all.
    #[must_use]
    pub fn serves_iscsi(&self) -> bool {
        self.chap.is_some() || !self.has_logins()
    }

    /// Whether NVMe/TCP serves the disk: it has an NVMe secret, or no login at all.
    #[must_use]
    pub fn serves_nvme(&self) -> bool {
        match self.has_logins() {
            true => self.logins().is_ok_and(|it| it.nvme_secret.is_some()),
            false => self.chap.is_none(),
        }
    }

    /// What NBD demands; `None` if it does not serve the disk. A disk that is masked to initiators
    /// must name its NBD hosts too.
    #[must_use]
    pub fn nbd_demand(&self) -> Option<TlsDemand> {
        let demand = self.logins().ok()?.nbd;
        let is_served = match &demand {
            TlsDemand::None => !self.needs_iscsi() && !self.has_logins(),
            demand => self.initiators.is_empty() || !demand.hosts().is_empty(),
        };
        is_served.then_some(demand)
    }

    /// Whether an NBD client may see and open a disk of the tenant `owner`.
    #[must_use]
    pub fn allows_nbd(&self, address: IpAddr, security: &HostSecurity, owner: TenantId) -> bool {
        let is_admitted = (self.nbd_demand()).is_some_and(|it| it.admits(security, owner));
        is_admitted && self.allows_address(address)
    }

    /// The limits of the older rules add up to a whole record, so logins need a limit on the sum.
    pub(crate) fn check_size(&self) -> Result<(), String> {
        let (bytes, most) = (
            encode(self).len(),
            EXTENSIONS_BYTES_MAX - OTHER_FIELDS_BYTES,
        );
        match self.has_logins() && bytes > most {
            true => Err(format!(
                "the access rules take {bytes} bytes, and may take {most}: name fewer hosts"
            )),
            false => Ok(()),
        }
    }
}

impl TenancyReport {
    /// The disk's logins beyond CHAP, with empty secrets.
    #[must_use]
    pub fn logins(&self) -> HostLogins {
        let field = self.extensions.get(TAG_HOST_LOGINS);
        field.and_then(|it| decode(it).ok()).unwrap_or_default()
    }

    pub(crate) fn set_logins(&mut self, mut logins: HostLogins) {
        logins.secrets_mut().into_iter().for_each(String::clear);
        if logins != HostLogins::default() {
            (self.extensions).set(TAG_HOST_LOGINS, encode(&logins).to_vec());
        }
    }
}

envelope! { HostLogins = 511 v 1, HostLoginsEdit = 512 v 1 }

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_env::HostCertificate;

    use super::*;
    use crate::{DiskChap, ShareEdit};

    fn secret(byte: u8) -> Edit<NvmeSecret> {
        Edit::Set(NvmeSecret(NvmeKey::untransformed([byte; 32]).to_text()))
    }

    /// The rules after one edit for each of `words`.
    fn rules(words: &str) -> AccessRules {
        let step = |rules, word| {
            let (mut edit, mut logins) = (DiskEdit::default(), HostLoginsEdit::default());
            let (user, text) = ("user".into(), "twelve-bytes".into());
            match word {
                "chap" => edit.chap = Edit::Set(DiskChap { user, secret: text }),
                "initiator" => edit.initiators = Some(vec!["iqn.a".into()]),
                "tls" | "no-tls" => logins.require_tls = Some(word == "tls"),
                "host" => logins.hosts = Some(vec!["a".into()]),
                "nvme" => logins.nvme_secret = secret(1),
                "controller" => logins.nvme_controller_secret = secret(2),
                "no-nvme" => logins.nvme_secret = Edit::Clear,
                _ => panic!("{word}"),
            }
            edit.set_logins(&logins);
            edit.applied_to(rules)
        };
        words.split_whitespace().fold(AccessRules::default(), step)
    }

    #[test]
    fn a_login_for_one_protocol_closes_those_that_have_none() {
        let host = HostSecurity::Certified(Arc::new(HostCertificate::new("a", TenantId(0))));
        for (words, served) in [
            ("", "iscsi nvme nbd nbds"),
            ("chap", "iscsi"),
            ("nvme", "nvme"),
            ("tls", "nbds"),
            ("host", "nbds"),
            ("chap nvme", "iscsi nvme"),
            ("chap nvme tls", "iscsi nvme nbds"),
            ("initiator tls", ""),
            ("initiator host", "nbds"),
            ("host no-tls nvme controller no-nvme", "iscsi nvme nbd nbds"),
        ] {
            let (rules, address) = (rules(words), [10, 0, 0, 1].into());
            assert_eq!(rules.check(), Ok(()), "{words}");
            let nbd = |security| rules.allows_nbd(address, security, TenantId(0));
            assert_eq!(nbd(&HostSecurity::Plaintext), rules.allows(None, address));
            let ways = [
                ("iscsi", rules.serves_iscsi()),
                ("nvme", rules.serves_nvme()),
                ("nbd", nbd(&HostSecurity::Encrypted)),
                ("nbds", nbd(&host)),
            ];
            let open = Vec::from_iter(ways.iter().filter(|it| it.1).map(|it| it.0));
            assert_eq!(open.join(" "), served, "{words}");
        }
        assert!(rules("controller").check().is_err());
        assert!(rules("tls").check_for_share().is_err());
    }

    #[test]
    fn exports_from_a_release_without_tls_keep_their_demands() {
        let exporting = |logins: Option<&HostLoginsEdit>| {
            let (mut edit, exports) = (DiskEdit::default(), Some(vec![ExportRule::OPEN]));
            edit.set_share(&ShareEdit {
                exports,
                ..ShareEdit::default()
            });
            logins.inspect(|logins| edit.set_logins(logins));
            edit
        };
        let exports = vec![(None, TlsDemand::Tls)];
        let demanding = HostLoginsEdit {
            exports,
            ..HostLoginsEdit::default()
        };
        let rules = exporting(Some(&demanding)).applied_to(AccessRules::default());
        assert_eq!(
            (rules.check_for_share(), rules.has_logins()),
            (Ok(()), true)
        );
        assert_eq!(exporting(None).applied_to(rules.clone()), rules);
        let plain = exporting(Some(&HostLoginsEdit::default()));
        assert!(!plain.applied_to(rules).has_logins());
    }
}
