//! The section `[nvme]` of a node's configuration file.
//!
//! Invariant: only a gateway on NVMe's own port also takes the discovery port by default. A gateway
//! on another port is likely the second on its host, and must leave that port to the first.

use hedgerow_node::NvmeConfig;
use serde::Deserialize;
use toml::Spanned;

use super::{NodeFile, Places, with_port};

const LISTEN: &str = "nvme.listen";
const DISCOVERY: &str = "nvme.discovery_listen";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NvmeTable {
    listen: Spanned<String>,
    advertise: Option<Spanned<String>>,
    discovery_listen: Option<Spanned<String>>,
}

/// `file` with the gateway that `table` describes, if there is one.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: Option<NvmeTable>,
    mut file: NodeFile,
) -> anyhow::Result<NodeFile> {
    let Some(table) = table else { return Ok(file) };
    let mut address = |key, value| with_port(places.take(key, 0, value), NvmeConfig::DEFAULT_PORT);
    let mut config = NvmeConfig::new(address(LISTEN, table.listen));
    config.advertise = (table.advertise).map(|value| address("nvme.advertise", value));
    let given = (table.discovery_listen).map(|value| places.take(DISCOVERY, 0, value));
    config.discovery_listen = match given {
        Some(word) if word == "off" => None,
        Some(address) => Some(with_port(address, NvmeConfig::DISCOVERY_PORT)),
        None => default_discovery(&config.listen).filter(|it| owner(&file, it).is_none()),
    };
    let checked = config.check(&file.node);
    checked.map_err(|error| places.wrong(error.key, error.entry, &error.problem))?;
    let discovery = config.discovery_listen.iter().map(|it| (DISCOVERY, it));
    for (key, address) in [(LISTEN, &config.listen)].into_iter().chain(discovery) {
        if let Some(other) = owner(&file, address) {
            let problem = format!("{address:?} is also `{other}`: choose another port");
            return Err(places.wrong(key, 0, &problem));
        }
    }
    file.options.nvme = Some(config);
    Ok(file)
}

/// The second listener of a gateway at `listen`, unless another is configured.
pub(crate) fn default_discovery(listen: &str) -> Option<String> {
    let (host, port) = listen.rsplit_once(':')?;
    let is_usual = port.parse() == Ok(NvmeConfig::DEFAULT_PORT);
    is_usual.then(|| format!("{host}:{}", NvmeConfig::DISCOVERY_PORT))
}

/// The key of the node's other listener at `address`.
fn owner(file: &NodeFile, address: &str) -> Option<String> {
    let tables = [
        file.node.iscsi.as_ref().map(|it| ("iscsi", &it.listen)),
        file.node.nbd.as_ref().map(|it| ("nbd", &it.listen)),
        file.options.nfs.as_ref().map(|it| ("nfs", &it.listen)),
        file.api.as_ref().map(|it| ("api", &it.listen)),
    ];
    let objects = (file.gateways.iter()).map(|it| (it.protocol.name(), &it.listen));
    let tables = tables.into_iter().flatten().chain(objects);
    tables
        .map(|(table, listen)| (format!("{table}.listen"), listen))
        .chain([("listen".to_owned(), &file.node.listen)])
        .find(|(_, listen)| *listen == address && !address.ends_with(":0"))
        .map(|(key, _)| key)
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    const NODE: &str = "name = 'n'\ndata_directory = '/d'\nlisten = 'a:1'\nseeds = ['a:1']\n\
        [[pool]]\ndirectory = 'p'\ncapacity = '100GiB'\n[iscsi]\nlisten = 'a:2'\n[nvme]\n";

    #[test]
    fn only_a_gateway_on_the_usual_port_takes_the_discovery_port_by_default() {
        for (table, listen, discovery) in [
            ("listen = '[::]'", "[::]:4420", Some("[::]:8009")),
            ("listen = 'a:4421'", "a:4421", None),
            ("listen = 'a'\ndiscovery_listen = 'off'", "a:4420", None),
            ("listen = 'a'\n[api]\nlisten = 'a:8009'", "a:4420", None),
            (
                "listen = 'a:4421'\ndiscovery_listen = 'b'",
                "a:4421",
                Some("b:8009"),
            ),
        ] {
            let file = parse(&format!("{NODE}{table}")).unwrap();
            assert_eq!(file.protocols(), ["iscsi", "nvme"]);
            let nvme = file.options.nvme.unwrap();
            let found = (&*nvme.listen, nvme.discovery_listen.as_deref());
            assert_eq!(found, (listen, discovery), "{table}");
        }
    }

    #[test]
    fn a_wrong_value_is_named_with_its_line() {
        let check = |text: String, error: &str| {
            let found = parse(&text).unwrap_err().to_string();
            assert!(found.contains(error), "{error} in {found}");
        };
        for (table, error) in [
            ("listen = '4420'", "line 11: nvme.listen: \"4420\" is not"),
            (
                "listen = 'a'\nadvertise = '0.0.0.0'",
                "line 12: nvme.advertise: clients cannot",
            ),
            (
                "listen = 'a'\ndiscovery_listen = '8009'",
                "line 12: nvme.discovery_listen: \"8009\" is not",
            ),
            (
                "listen = 'a'\ndiscovery_listen = 'a:1'",
                "line 12: nvme.discovery_listen: \"a:1\" is also `listen`",
            ),
        ] {
            check(format!("{NODE}{table}"), error);
        }
        for other in ["nbd", "nfs", "s3", "swift", "api"] {
            check(
                format!("{NODE}listen = 'a:3'\n[{other}]\nlisten = 'a:3'"),
                &format!("line 11: nvme.listen: \"a:3\" is also `{other}.listen`"),
            );
        }
        let sound = format!("{NODE}listen = 'a'");
        check(sound.replace("[iscsi]", "[nbd]"), "add [iscsi]");
    }
}
