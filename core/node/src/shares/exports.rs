//! Turns a share's rules into the exports that a gateway applies. Pure.
//!
//! Invariant: an address gets the narrowest effective export that covers it, if the disk's IP ranges
//! allow it, and otherwise nothing.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hedgerow_env::TenantId;
use hedgerow_namespace::files::{Export, ShareTls, Squash};
use hedgerow_protocol::{self as protocol, AccessRules, EffectiveExport, IpRange};

/// The exports of a share with these rules and this tenant, and what they demand; none if the rules
/// are closed or cannot be read.
pub(super) fn of(access: &AccessRules, owner: TenantId) -> (Vec<Export>, ShareTls) {
    let (Ok(mut rules), Ok(logins)) = (access.effective_exports(), access.logins()) else {
        return Default::default();
    };
    // Cut down to one IP range, several rules have the same prefix, and the first of those decides.
    rules.sort_by_key(|export| Reverse(export.rule.range.map(|range| range.prefix_bits())));
    let mut masks: Vec<_> = access.ip_ranges.iter().copied().map(Some).collect();
    if masks.is_empty() {
        masks.push(None);
    }
    let (mut exports, mut tls) = (Vec::new(), ShareTls::default());
    tls.owner = owner;
    for effective in &rules {
        let (own, demand) = (effective.rule.range, logins.of_export(effective.rule.range));
        // A certificate proves that the caller could read the host's key, which says more than a port.
        let is_secure = effective.is_secure && !matches!(demand, protocol::TlsDemand::Mutual(_));
        let effective = EffectiveExport {
            is_secure,
            ..*effective
        };
        for range in masks.iter().filter_map(|mask| overlap(own, *mask)) {
            exports.extend(
                prefixes(range)
                    .into_iter()
                    .map(|one| export(effective, one)),
            );
        }
        (tls.demands).resize(exports.len(), demand);
    }
    (exports, tls)
}

/// All addresses, or those of one range.
type Addresses = Option<IpRange>;

/// Two ranges are nested or apart.
fn overlap(one: Addresses, other: Addresses) -> Option<Addresses> {
    let (Some(one), Some(other)) = (one, other) else {
        return Some(one.or(other));
    };
    let (wide, narrow) = match one.prefix_bits() <= other.prefix_bits() {
        true => (one, other),
        false => (other, one),
    };
    wide.contains(narrow.network()).then_some(Some(narrow))
}

/// An export's empty prefix covers both families, so all of one family is given as two halves.
fn prefixes(addresses: Addresses) -> Vec<(IpAddr, u8)> {
    let Some(range) = addresses else {
        return vec![(Ipv4Addr::UNSPECIFIED.into(), 0)];
    };
    let upper: IpAddr = match (range.network(), range.prefix_bits()) {
        (IpAddr::V4(_), 0) => Ipv4Addr::from_bits(1 << 31).into(),
        (IpAddr::V6(_), 0) => Ipv6Addr::from_bits(1 << 127).into(),
        prefix => return vec![prefix],
    };
    vec![(range.network(), 1), (upper, 1)]
}

fn export(effective: EffectiveExport, (network, prefix_bits): (IpAddr, u8)) -> Export {
    let EffectiveExport { rule, is_secure } = effective;
    Export {
        is_secure,
        network,
        prefix_bits,
        is_read_only: rule.is_read_only,
        squash: match rule.squash {
            protocol::Squash::None => Squash::None,
            protocol::Squash::Root => Squash::Root,
            protocol::Squash::All => Squash::All,
        },
        anonymous_uid: rule.anonymous_uid,
        anonymous_gid: rule.anonymous_gid,
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::VirtualDiskId;
    use hedgerow_namespace::files::Share;
    use hedgerow_protocol::{ExportRule, ExportRules};

    use super::*;

    const RANGES: [&str; 6] = [
        "0.0.0.0/0",
        "0.0.0.0/1",
        "10.0.0.0/8",
        "10.1.0.0/16",
        "10.1.2.0/24",
        "fd00::/8",
    ];
    const ADDRESSES: [&str; 8] = [
        "10.1.2.3",
        "::ffff:10.1.2.3",
        "10.1.9.9",
        "10.9.9.9",
        "11.0.0.1",
        "192.0.2.1",
        "fd00::1",
        "2001:db8::1",
    ];

    /// The ranges whose bits are set, each with its position.
    fn chosen(bits: u32) -> impl Iterator<Item = (u32, IpRange)> {
        let all = (0..).zip(RANGES.map(|text| text.parse().unwrap()));
        all.filter(move |(position, _)| bits >> position & 1 == 1)
    }

    #[test]
    fn an_export_that_demands_tls_is_not_bypassed_by_a_wider_one() {
        use hedgerow_env::HostSecurity::Encrypted;
        let narrow = "10.1.0.0/16".parse().ok();
        let (mut access, mut logins) = (AccessRules::default(), protocol::HostLogins::default());
        access.set_exports(&ExportRules([None, narrow].map(ExportRule::new).into()));
        logins.exports = vec![(narrow, protocol::TlsDemand::Tls)];
        access.set_logins(&logins);
        let ((exports, tls), id) = (of(&access, TenantId(0)), VirtualDiskId(1));
        let share = Share {
            id,
            name: String::new(),
            exports,
            tls,
            is_limited: false,
        };
        let (inside, outside) = ([10, 1, 0, 1].into(), [10, 2, 0, 1].into());
        assert!(share.export_for(inside).is_none() && share.export_for(outside).is_some());
        assert!(share.export_over(inside, &Encrypted).is_some());
    }

    #[test]
    fn a_gateway_decides_as_the_rules_do_for_every_choice_of_exports_and_ip_ranges() {
        let marked = |anonymous_uid, range| ExportRule {
            anonymous_uid,
            ..ExportRule::new(range)
        };
        for (exported, masked) in (0..128).flat_map(|a| (0..64).map(move |b| (a, b))) {
            let rules = chosen(exported).map(|(mark, range)| marked(mark, Some(range)));
            let everybody = (exported >= 64).then(|| marked(99, None));
            let rules = ExportRules(everybody.into_iter().chain(rules).collect());
            let mut access = AccessRules {
                ip_ranges: chosen(masked).map(|(_, range)| range).collect(),
                ..AccessRules::default()
            };
            access.set_exports(&rules);
            let (exports, tls) = of(&access, TenantId(0));
            let share = Share {
                id: VirtualDiskId(1),
                name: String::new(),
                exports,
                tls,
                is_limited: false,
            };
            for address in ADDRESSES.map(|text| text.parse().unwrap()) {
                let implied = rules.0.is_empty().then_some(ExportRule::OPEN);
                let wanted = rules.rule_for(address).or(implied);
                let wanted = wanted.filter(|_| access.allows(None, address));
                assert_eq!(
                    share.export_for(address).map(|one| one.anonymous_uid),
                    wanted.map(|rule| rule.anonymous_uid),
                    "{address} under {rules:?} and {:?}",
                    access.ip_ranges
                );
            }
        }
    }
}
