//! [`HostRanges`]: the addresses that a volume admits, and the access rules that follow from them.
//!
//! Invariant: no share is created for every host, unless an option or the configuration says `any`.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::disk::Disk;
use crate::error::{Kind, Result};
use crate::options::Options;

/// In place of the ranges, it admits every address.
const ANY: &str = "any";

/// The driver's default for the option `allow-ip`.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct HostRanges {
    /// The addresses or ranges of the hosts, separated by commas, or `any`; for new volumes without
    /// the option allow-ip. With neither, no share is created
    #[arg(long, env = "HEDGEROW_ALLOW_IP", value_name = "RANGE")]
    #[arg(value_delimiter = ',', value_parser = parse_range)]
    allow_ip: Vec<String>,
}

fn parse_range(text: &str) -> std::result::Result<String, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let is_range = text == ANY || text.parse::<IpNet>().is_ok() || text.parse::<IpAddr>().is_ok();
    (is_range.then_some(text)).ok_or("use an address, a range such as 10.0.0.0/24, or `any`")
}

impl HostRanges {
    /// Puts the rules of a new volume into its `options`. A clone without the option `allow-ip`
    /// keeps those of a `source` that is limited to some addresses, unless it gets another tenant.
    pub(crate) fn admit(&self, options: &mut Options, source: Option<&Disk>) -> Result<()> {
        let is_share = source.map_or(options.is_share(), Disk::is_share);
        if is_share && options.0.contains_key("read_only") {
            // A snapshot: it only passes its source's rules on to the volumes restored from it.
            return Ok(());
        }
        let inherits = source.is_some_and(|it| it.limits_addresses() && !options.moves(it));
        if !options.0.contains_key("access") && !inherits {
            if !self.allow_ip.is_empty() {
                let access = json!({ "ip_ranges": self.allow_ip });
                options.0.insert("access".into(), access);
            } else if is_share {
                return Err(Kind::Invalid.because(
                    "a share needs the addresses of its hosts, such as 10.0.0.0/24: give the \
                     option allow-ip, or start the driver with --allow-ip (HEDGEROW_ALLOW_IP; \
                     allowIp in its Helm chart)",
                ));
            }
        }
        export(options, is_share, source)
    }
}

/// Turns a share's options `allow-ip` and `insecure` into exports, which replace those of `former`.
/// Root is not squashed, because the platforms set the owner of a new volume's files as root.
pub(crate) fn export(options: &mut Options, is_share: bool, former: Option<&Disk>) -> Result<()> {
    let insecure = options.0.remove("insecure");
    let access = options.0.get("access").filter(|_| is_share);
    let Some(ranges) = access.and_then(|access| access["ip_ranges"].as_array()) else {
        return match insecure {
            Some(_) => {
                Err(Kind::Invalid.because("insecure is for a share, together with allow-ip"))
            }
            None => Ok(()),
        };
    };
    let mut common = json!({ "squash": "none" });
    if let Some(insecure) = insecure {
        common["insecure"] = insecure;
    }
    // Other addresses are no reason to drop a demand for TLS that an operator has added.
    let former = former.map_or(&[][..], |disk| &disk.access.exports);
    let demanding = |mode: &str| former.iter().find(|one| one["tls"] == mode);
    if let Some(strictest) = demanding("mutual").or_else(|| demanding("required")) {
        common["tls"] = strictest["tls"].clone();
        if let Some(hosts) = strictest.get("hosts") {
            common["hosts"] = hosts.clone();
        }
    }
    let to = |range: &Value| {
        let mut export = common.clone();
        export["clients"] = range.clone();
        export
    };
    // A host must pass the share's IP ranges too, so former ones would keep new hosts out.
    let access = json!({ "exports": Vec::from_iter(ranges.iter().map(to)), "ip_ranges": [ANY] });
    options.0.insert("access".into(), access);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `access` of the request for a volume with `options`, by a driver with `configured`.
    fn access(configured: &[&str], options: &str, source: Option<Value>) -> Result<Value> {
        let pairs = options.split_whitespace().map(|it| it.split_once('='));
        let given = pairs.flatten().map(|(key, text)| (key.into(), text.into()));
        let mut options = Options::parse(&given.collect(), &[])?;
        let source = source.map(|access| Disk {
            kind: "share".into(),
            access: serde_json::from_value(access).unwrap(),
            ..Disk::default()
        });
        let allow_ip = configured.iter().map(|one| (*one).into()).collect();
        HostRanges { allow_ip }.admit(&mut options, source.as_ref())?;
        Ok(options.0.remove("access").unwrap_or_default())
    }

    fn share(ip_ranges: &[&str], export: &Value) -> Value {
        json!({ "initiators": [], "ip_ranges": ip_ranges, "exports": [export] })
    }

    fn exported_to(clients: &str) -> Value {
        json!({ "exports": [{ "clients": clients, "squash": "none" }], "ip_ranges": ["any"] })
    }

    #[test]
    fn a_clone_of_a_share_for_every_host_needs_a_range() {
        for (ranges, clients) in [(&[][..], "*"), (&["any"], "*"), (&[], "0.0.0.0/0")] {
            let source = || Some(share(ranges, &json!({ "clients": clients })));
            let refusal = access(&[], "", source()).unwrap_err();
            assert!(refusal.message.contains("--allow-ip"), "{refusal}");
            assert_eq!(access(&["::1"], "", source()).unwrap(), exported_to("::1"));
        }
    }

    #[test]
    fn a_clone_keeps_its_sources_limits_unless_it_has_a_range_or_tenant_of_its_own() {
        for (ranges, clients) in [(&["10.0.0.7/32"][..], "*"), (&[], "10.0.0.7/32")] {
            let clone = |options| {
                let source = share(ranges, &json!({ "clients": clients }));
                access(&["10.0.0.0/8"], options, Some(source)).unwrap()
            };
            assert_eq!(clone(""), Value::Null);
            assert_eq!(clone("allow-ip=::1"), exported_to("::1"));
            assert_eq!(clone("tenant=acme"), exported_to("10.0.0.0/8"));
        }
    }

    #[test]
    fn new_ranges_keep_a_demand_for_tls() {
        let export = json!({ "clients": "*", "tls": "mutual", "hosts": ["a"] });
        let found = access(&[], "allow-ip=::1 insecure=true", Some(share(&[], &export)));
        let wanted = json!([{
            "clients": "::1", "squash": "none", "insecure": true, "tls": "mutual", "hosts": ["a"],
        }]);
        assert_eq!(found.unwrap()["exports"], wanted);
    }

    #[test]
    fn a_block_volume_needs_no_range_and_gets_no_export() {
        assert_eq!(access(&[], "", None).unwrap(), Value::Null);
        let masked = json!({ "ip_ranges": ["::1"] });
        assert_eq!(access(&["::1"], "", None).unwrap(), masked);
        assert!(access(&["::1"], "insecure=true", None).is_err());
    }

    #[test]
    fn the_configuration_holds_only_ranges() {
        for text in [" 10.0.0.0/24", "fd00::1", "ANY"] {
            assert!(parse_range(text).is_ok(), "{text}");
        }
        for text in ["", "workers", "10.0.0.0/33"] {
            assert!(parse_range(text).is_err(), "{text}");
        }
    }
}
