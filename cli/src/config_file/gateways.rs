//! The sections `[s3]` and `[swift]` of a node's configuration file.

use std::net::IpAddr;
use std::path::Path;

use hedgerow_node::NodeConfig;
use hedgerow_protocol::Roles;
use hedgerow_s3::{S3Config, S3Options};
use hedgerow_swift::SwiftConfig;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use super::issuers::{self, IssuerTable};
use super::keystone::KeystoneTable;
use super::listener::{Keys, Listener};
use crate::gateway::{GatewayOptions, Protocol, REGION_DEFAULT, own_names};

const S3: Keys = Keys {
    listen: "s3.listen",
    certificate: "s3.certificate",
    key: "s3.key",
    https: "s3.https",
};
const SWIFT: Keys = Keys {
    listen: "swift.listen",
    certificate: "swift.certificate",
    key: "swift.key",
    https: "swift.https",
};
/// Of a label of a host name (RFC 1035 2.3.4). SDKs hold a region to the same rule.
const LABEL_BYTES_MAX: usize = 63;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct S3Table {
    listen: Spanned<String>,
    certificate: Option<Spanned<String>>,
    key: Option<Spanned<String>>,
    https: Option<Spanned<bool>>,
    region: Option<Spanned<String>>,
    #[serde(default)]
    domains: Vec<Spanned<String>>,
    signature_v2: Option<bool>,
    public_url: Option<Spanned<String>>,
    #[serde(default)]
    issuers: Vec<IssuerTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SwiftTable {
    listen: Spanned<String>,
    certificate: Option<Spanned<String>>,
    key: Option<Spanned<String>>,
    https: Option<Spanned<bool>>,
    public_url: Option<Spanned<String>>,
    keystone: Option<KeystoneTable>,
}

/// Checks both sections and the files that they name, whose paths are relative to `directory`.
pub(super) fn resolve(
    places: &mut Places<'_>,
    tables: (Option<S3Table>, Option<SwiftTable>),
    node: &NodeConfig,
    directory: &Path,
) -> anyhow::Result<Vec<GatewayOptions>> {
    let mut all = Vec::new();
    if let Some(table) = tables.0 {
        all.push((S3.listen, s3(places, table, node, directory)?));
    }
    if let Some(table) = tables.1 {
        all.push((SWIFT.listen, swift(places, table, directory)?));
    }
    match &all[..] {
        [(key, _), ..] if !node.roles.contains(Roles::PROXY) => Err(places.wrong(
            key,
            0,
            "a gateway needs the role \"proxy\": add it to `roles`",
        )),
        [(_, s3), (key, swift)] if s3.listen == swift.listen && !s3.listen.ends_with(":0") => {
            Err(places.wrong(
                key,
                0,
                "s3.listen has the same address: each needs its own port",
            ))
        }
        _ => Ok(all.into_iter().map(|(_, options)| options).collect()),
    }
}

fn s3(
    places: &mut Places<'_>,
    table: S3Table,
    node: &NodeConfig,
    directory: &Path,
) -> anyhow::Result<GatewayOptions> {
    let listener = Listener {
        listen: table.listen,
        certificate: table.certificate,
        key: table.key,
        https: table.https,
    };
    let (listen, https) = listener.resolve(places, &S3, directory)?;
    let region = table.region.map(|name| places.take("s3.region", 0, name));
    let region = region.unwrap_or_else(|| REGION_DEFAULT.into());
    if !is_label(&region) {
        let problem = format!(
            "{region:?}: 1 to 63 lower-case letters, digits and `-`, such as {REGION_DEFAULT:?}"
        );
        return Err(places.wrong("s3.region", 0, &problem));
    }
    let mut domains = Vec::new();
    for (entry, name) in table.domains.into_iter().enumerate() {
        let name = places.take("s3.domains", entry, name);
        let checked = domain(&name, &domains);
        domains.push(checked.map_err(|problem| places.wrong("s3.domains", entry, &problem))?);
    }
    let mut options = S3Options::default();
    options.signature_v2 = table.signature_v2.unwrap_or(options.signature_v2);
    options.issuers = issuers::resolve(places, table.issuers, directory)?;
    let public_url = table.public_url.map(|url| places.url("s3.public_url", url));
    let public_url = (public_url.transpose()?).map(|url| url.trim_end_matches('/').to_owned());
    options.own_names = own_names(&node.name, &node.advertise, public_url.as_deref());
    Ok(GatewayOptions {
        listen,
        https,
        protocol: Protocol::S3(S3Config { region, domains }, options),
        secret_file: None,
        public_url,
        shared_address: None,
    })
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// `name` in its usual spelling, if it can follow a bucket's name and is not among `earlier`.
fn domain(name: &str, earlier: &[String]) -> Result<String, String> {
    let domain = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    if !domain.split('.').all(is_label) || domain.parse::<IpAddr>().is_ok() {
        return Err(format!(
            "{name:?} is not a host name such as \"s3.example.org\", without a scheme, port or `*`"
        ));
    }
    if earlier.contains(&domain) {
        return Err(format!("{name:?} is listed twice"));
    }
    Ok(domain)
}

fn swift(
    places: &mut Places<'_>,
    table: SwiftTable,
    directory: &Path,
) -> anyhow::Result<GatewayOptions> {
    let listener = Listener {
        listen: table.listen,
        certificate: table.certificate,
        key: table.key,
        https: table.https,
    };
    let (listen, https) = listener.resolve(places, &SWIFT, directory)?;
    let public_url = table
        .public_url
        .map(|url| places.url("swift.public_url", url));
    let secret_file = table
        .keystone
        .as_ref()
        .map(|table| table.secret_file(directory));
    let keystone = table.keystone.map(|table| table.resolve(places, directory));
    let config = SwiftConfig {
        public_url: public_url.transpose()?,
        keystone: keystone.transpose()?,
    };
    Ok(GatewayOptions {
        listen,
        https,
        public_url: config.public_url.clone(),
        shared_address: None,
        protocol: Protocol::Swift(Box::new(config)),
        secret_file,
    })
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    const NODE: &str = "name = 'n'\ndata_directory = '/d'\nlisten = 'a:1'\nseeds = ['a:1']\n\
        [[pool]]\ndirectory = 'p'\ncapacity = '100GiB'\n";
    const KEYSTONE: &str =
        "[swift]\nlisten = 'a:3'\n[swift.keystone]\nurl = 'http://k/v3'\nuser = 'u'\n";

    #[test]
    fn both_sections_are_read_with_their_defaults() {
        let s3 = "[s3]\nlisten = 'a:2'\ndomains = ['S3.Example.org.']\n";
        let rest = "password = 'p'\n[swift.keystone.tenants]\nab12 = 'acme'";
        let gateways = parse(&format!("{NODE}{s3}{KEYSTONE}{rest}"))
            .unwrap()
            .gateways;
        let (Protocol::S3(s3, _), Protocol::Swift(swift)) =
            (&gateways[0].protocol, &gateways[1].protocol)
        else {
            panic!("{gateways:?}");
        };
        assert_eq!(s3.region, "us-east-1");
        assert_eq!(s3.domains, ["s3.example.org"]);
        let keystone = swift.keystone.as_ref().unwrap();
        assert_eq!([&keystone.password, &keystone.project], ["p", "service"]);
        assert_eq!(keystone.tenants["ab12"], "acme");
    }

    #[test]
    fn a_wrong_value_is_named_with_its_line() {
        let (s3, swift) = ("[s3]\nlisten = 'a:2'\n", "[swift]\nlisten = 'a:2'\n");
        for (section, more, error) in [
            ("[s3]\n", "listen = '7900'", "line 9: s3.listen: "),
            (s3, "key = 'k'", "line 10: s3.key: `certificate` belongs"),
            (s3, "region = 'US East'", "line 10: s3.region: "),
            (
                s3,
                "domains = ['*.a.org']",
                "line 10: s3.domains: \"*.a.org\" is not",
            ),
            (s3, "domains = ['10.0.0.1']", "line 10: s3.domains: "),
            (
                s3,
                "domains = ['a',\n'A']",
                "line 11: s3.domains: \"A\" is listed twice",
            ),
            (s3, swift, "line 11: swift.listen: s3.listen has the same"),
            (
                swift,
                "certificate = 'none.pem'",
                "line 10: swift.certificate: /none.pem",
            ),
            (swift, "public_url = 'a.org'", "line 10: swift.public_url: "),
            (KEYSTONE, "", "line 12: swift.keystone.user: set either"),
            (
                KEYSTONE,
                "password_file = 'none'",
                "line 13: swift.keystone.password_file: /none",
            ),
            (
                KEYSTONE,
                "password_file = '/dev/zero'",
                "line 13: swift.keystone.password_file: ",
            ),
            (
                KEYSTONE,
                "password = 'p'\nca_file = 'none'",
                "line 14: swift.keystone.ca_file: ",
            ),
        ] {
            let found = parse(&format!("{NODE}{section}{more}"))
                .unwrap_err()
                .to_string();
            assert!(found.starts_with(error), "{error} in {found}");
        }
        let store_only = format!("roles = ['pages', 'hblock']\n{NODE}{s3}");
        let found = parse(&store_only).unwrap_err().to_string();
        assert!(
            found.starts_with("line 10: s3.listen: a gateway needs the role"),
            "{found}"
        );
    }
}
