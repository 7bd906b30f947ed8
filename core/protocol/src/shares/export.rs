//! Who may mount a share, and as whom. The exports are a field of the disk's [`AccessRules`].
//!
//! Invariants: a share without exports has an [implied one](crate::EffectiveExport) unless it is
//! closed; an address that no export covers is refused; the disk's IP ranges must hold as well.
//! Does not: enforce anything. The gateway does, for each call.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{AccessRules, CRITICAL_TAG, Extensions, IpRange, decode, encode};

/// The field of [`AccessRules`] that holds the envelope [`ExportRules`].
pub const TAG_EXPORTS: u16 = CRITICAL_TAG | 71;
/// Most exports of one share. With its IP ranges they fit the 4 KiB of a record's extensions.
pub const EXPORT_RULES_MAX: usize = 32;
/// The user and the group `nobody`.
pub const ANONYMOUS_ID: u32 = 65_534;

/// Which callers are treated as the anonymous user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Squash {
    /// None.
    None,
    /// User 0 and group 0.
    #[default]
    Root,
    /// All.
    All,
}

/// What the clients of one range of addresses may do with a share.
///
/// Its text is `RANGE[,ro|rw][,root-squash|no-root-squash|all-squash][,anon-uid=N][,anon-gid=N]`,
/// with `*` for every address. The defaults are `rw`, `root-squash` and [`ANONYMOUS_ID`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRule {
    /// The addresses; `None` for all.
    pub range: Option<IpRange>,
    /// They may change nothing.
    pub is_read_only: bool,
    /// Who is treated as the anonymous user.
    pub squash: Squash,
    /// The anonymous user.
    pub anonymous_uid: u32,
    /// The anonymous group.
    pub anonymous_gid: u32,
}

impl ExportRule {
    /// Everybody reads and writes, as whom they claim.
    pub const OPEN: Self = Self {
        squash: Squash::None,
        ..Self::new(None)
    };

    /// Read-write for `range`, with root squashed.
    #[must_use]
    pub const fn new(range: Option<IpRange>) -> Self {
        Self {
            range,
            is_read_only: false,
            squash: Squash::Root,
            anonymous_uid: ANONYMOUS_ID,
            anonymous_gid: ANONYMOUS_ID,
        }
    }

    fn range_text(&self) -> String {
        (self.range).map_or_else(|| "*".into(), |range| range.to_string())
    }

    /// Applies one option of the text, and names the setting that it decides.
    fn take_option(&mut self, option: &str) -> Option<&'static str> {
        let id = |text: &str| text.parse().ok().filter(|id| *id != u32::MAX);
        // The spellings of exports(5) are accepted too.
        let option = option.replace('_', "-");
        match option.split_once('=') {
            Some(("anon-uid" | "anonuid", text)) => {
                self.anonymous_uid = id(text)?;
                Some("the anonymous user")
            }
            Some(("anon-gid" | "anongid", text)) => {
                self.anonymous_gid = id(text)?;
                Some("the anonymous group")
            }
            Some(_) => None,
            None if option == "ro" || option == "rw" => {
                self.is_read_only = option == "ro";
                Some("ro or rw")
            }
            None => {
                self.squash = match option.as_str() {
                    "no-root-squash" => Squash::None,
                    "root-squash" => Squash::Root,
                    "all-squash" => Squash::All,
                    _ => return None,
                };
                Some("squashing")
            }
        }
    }
}

impl FromStr for ExportRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',').map(str::trim);
        let mut rule = match parts.next().unwrap_or_default() {
            every if every == "*" || every.eq_ignore_ascii_case("any") => Self::new(None),
            range => Self::new(Some(range.parse()?)),
        };
        let mut given = Vec::new();
        for option in parts {
            let Some(setting) = rule.take_option(option) else {
                let option: String = option.chars().take(64).collect();
                return Err(format!(
                    "export option {option:?}: use ro, rw, root-squash, no-root-squash, \
                     all-squash, anon-uid=N, anon-gid=N, secure, insecure, tls, mtls or host=NAME"
                ));
            };
            if given.contains(&setting) {
                let range = rule.range_text();
                return Err(format!("the export for {range} gives {setting} twice"));
            }
            given.push(setting);
        }
        Ok(rule)
    }
}

impl fmt::Display for ExportRule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = if self.is_read_only { "ro" } else { "rw" };
        let squash = match self.squash {
            Squash::None => "no-root-squash",
            Squash::Root => "root-squash",
            Squash::All => "all-squash",
        };
        write!(formatter, "{},{access},{squash}", self.range_text())?;
        for (key, id) in [("uid", self.anonymous_uid), ("gid", self.anonymous_gid)] {
            if id != ANONYMOUS_ID {
                write!(formatter, ",anon-{key}={id}")?;
            }
        }
        Ok(())
    }
}

/// The exports of a share, in the operator's order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRules(pub Vec<ExportRule>);

impl ExportRules {
    /// The rule with the narrowest range that covers `address`; `None` if that is refused.
    #[must_use]
    pub fn rule_for(&self, address: IpAddr) -> Option<ExportRule> {
        let covers = |rule: &&ExportRule| rule.range.is_none_or(|range| range.contains(address));
        let narrowness = |rule: &&ExportRule| rule.range.map(|range| range.prefix_bits());
        self.0.iter().filter(covers).max_by_key(narrowness).copied()
    }

    /// Checks every rule.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if self.0.len() > EXPORT_RULES_MAX {
            return Err(format!("a share has at most {EXPORT_RULES_MAX} exports"));
        }
        for (position, rule) in self.0.iter().enumerate() {
            let range = rule.range_text();
            if rule.range.is_some_and(|own| range.parse() != Ok(own)) {
                return Err(format!("export {range}: this is not a range of addresses"));
            }
            if self.0[..position].iter().any(|one| one.range == rule.range) {
                return Err(format!("{range} is exported twice: give each range once"));
            }
            // To chown(2), this id means "leave as it is".
            if rule.anonymous_uid == u32::MAX || rule.anonymous_gid == u32::MAX {
                let most = u32::MAX - 1;
                return Err(format!("export {range}: an anonymous id is 0 to {most}"));
            }
        }
        Ok(())
    }
}

impl AccessRules {
    /// The share's exports.
    ///
    /// # Errors
    /// They cannot be read: the share must not be exported.
    pub fn exports(&self) -> Result<ExportRules, crate::CodecError> {
        let field = self.extensions.get(TAG_EXPORTS);
        field.map_or_else(|| Ok(ExportRules::default()), decode)
    }

    /// Replaces the exports. An empty list takes no space.
    pub fn set_exports(&mut self, exports: &ExportRules) {
        match exports.0.is_empty() {
            true => self.extensions.remove(TAG_EXPORTS),
            false => self.extensions.set(TAG_EXPORTS, encode(exports).to_vec()),
        }
    }

    /// As [`AccessRules::check`], for the rules of a share.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check_for_share(&self) -> Result<(), String> {
        if self.needs_iscsi() {
            let reason = "a share cannot have initiators or CHAP: its exports decide who may \
                          mount it";
            return Err(reason.into());
        }
        let unreadable = |error| format!("the exports cannot be read: {error}");
        let exports = self.exports().map_err(unreadable)?;
        exports.check()?;
        self.effective_exports().map_err(unreadable)?;
        (self.logins().map_err(unreadable)?).check_for_share(&exports.0)?;
        self.check_size()?;
        let mut extensions: Extensions = self.extensions.clone();
        extensions.remove(TAG_EXPORTS);
        extensions.remove(crate::TAG_SECURE_EXPORTS);
        extensions.remove(crate::TAG_HOST_LOGINS);
        let others = Self {
            extensions,
            ..self.clone()
        };
        others.check()
    }
}

envelope! { ExportRules = 228 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(texts: &[&str]) -> ExportRules {
        ExportRules(texts.iter().map(|text| text.parse().unwrap()).collect())
    }

    #[test]
    fn the_narrowest_range_decides_and_other_addresses_are_refused() {
        let rule = |rules: &ExportRules, address: &str| {
            let found = rules.rule_for(address.parse().unwrap());
            found.map(|rule| rule.to_string())
        };
        let mut listed = rules(&["10.0.0.7,no_root_squash", "10.0.0.0/8,ro"]);
        let host = "10.0.0.7/32,rw,no-root-squash";
        assert_eq!(rule(&listed, "::ffff:10.0.0.7").unwrap(), host);
        let network = "10.0.0.0/8,ro,root-squash";
        assert_eq!(rule(&listed, "10.0.0.8").unwrap(), network);
        assert_eq!(rule(&listed, "192.0.2.1"), None);

        listed.0.push("*,all-squash,anon-uid=36".parse().unwrap());
        let others = "*,rw,all-squash,anon-uid=36";
        assert_eq!(rule(&listed, "fd00::1").unwrap(), others);
        assert_eq!(rule(&listed, "10.0.0.8").unwrap(), network);
    }

    #[test]
    fn any_means_every_address() {
        assert_eq!(rules(&["any", "Any, ro"]), rules(&["*", "*,ro"]));
    }

    #[test]
    fn an_ambiguous_or_unknown_export_is_refused() {
        let texts = ["", "host", "*,", "*,ro,rw", "*,sync", "*,anon-uid=-1"];
        for text in texts {
            assert!(text.parse::<ExportRule>().is_err(), "{text}");
        }
        let twice = rules(&["10.0.0.7,ro", "10.0.0.7/32"]).check();
        assert!(twice.unwrap_err().contains("twice"));
    }

    #[test]
    fn only_a_share_may_have_exports() {
        let mut access = AccessRules::default();
        access.set_exports(&rules(&["*,ro"]));
        assert_eq!(access.check_for_share(), Ok(()));
        assert!(access.check().is_err());
        access.set_exports(&rules(&[]));
        assert_eq!(access, AccessRules::default());
    }
}
