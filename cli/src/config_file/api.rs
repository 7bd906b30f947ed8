//! The section `[api]` of a node's configuration file.

use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use super::listener::{Keys, Listener};
use crate::api::ApiOptions;

const KEYS: Keys = Keys {
    listen: "api.listen",
    certificate: "api.certificate",
    key: "api.key",
    https: "api.https",
};
/// A theme is held in memory. This leaves room for embedded images.
const THEME_BYTES_MAX: u64 = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ApiTable {
    listen: Spanned<String>,
    certificate: Option<Spanned<String>>,
    key: Option<Spanned<String>>,
    https: Option<Spanned<bool>>,
    theme: Option<Spanned<String>>,
    oidc: Option<super::oidc::OidcTable>,
}

/// Checks the section and the files that it names, whose paths are relative to `directory`.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: ApiTable,
    directory: &Path,
) -> anyhow::Result<ApiOptions> {
    let listener = Listener {
        listen: table.listen,
        certificate: table.certificate,
        key: table.key,
        https: table.https,
    };
    let (listen, https) = listener.resolve(places, &KEYS, directory)?;
    let theme = places.path("api.theme", table.theme, directory);
    let theme = theme.as_deref().map(read_theme).transpose();
    let theme = theme.map_err(|problem| places.wrong("api.theme", 0, &problem))?;
    Ok(ApiOptions {
        listen,
        https,
        theme: theme.unwrap_or_default(),
        oidc: table
            .oidc
            .map(|it| it.resolve(places, directory))
            .transpose()?,
    })
}

/// The bytes as they are: a browser decodes them by their byte order mark, or else as UTF-8.
#[expect(clippy::disallowed_methods, reason = "read before there is a node")]
fn read_theme(path: &Path) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    let read = file.and_then(|file| file.take(THEME_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Err(error) => Err(format!("{}: {error}", path.display())),
        Ok(length) if length as u64 > THEME_BYTES_MAX => {
            Err(format!("{} is larger than 1 MiB", path.display()))
        }
        Ok(_) => Ok(bytes.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    const NODE: &str = "name = \"n\"\ndata_directory = \"/d\"\nlisten = \"a:1\"\nseeds = [\"a:1\"]\n\
        [[pool]]\ndirectory = \"p\"\ncapacity = \"100GiB\"\n[api]\n";

    #[test]
    fn a_wrong_value_is_named_with_its_line() {
        let sound = parse(&format!("{NODE}listen = \"a:2\"")).unwrap();
        assert_eq!(sound.api.unwrap().listen, "a:2");
        for (section, error) in [
            ("listen = \"7480\"", "line 9: api.listen: "),
            (
                "listen = \"a:2\"\nkey = \"k\"",
                "line 10: api.key: `certificate` belongs",
            ),
            (
                "listen = \"a:2\"\ncertificate = \"none.pem\"",
                "line 10: api.certificate: /none.pem",
            ),
            (
                "listen = \"a:2\"\n[api.oidc]\nissuer = \"http://id.example\"\nclient_id = \"c\"\n\
                 public_url = \"https://a\"\nroles = {}",
                "line 11: api.oidc.issuer: it must be a plain URL with https://",
            ),
            (
                "listen = \"a:2\"\n[api.oidc]\nissuer = \"https://id.example\"\nclient_id = \"c\"\n\
                 public_url = \"https://a\"\nroles = { ops = \"root\" }",
                "line 14: api.oidc.roles: a role is",
            ),
            (
                "listen = \"a:2\"\ntheme = \"/dev/zero\"",
                "line 10: api.theme: /dev/zero is larger",
            ),
        ] {
            let found = parse(&format!("{NODE}{section}")).unwrap_err().to_string();
            assert!(found.starts_with(error), "{found}");
        }
    }
}
