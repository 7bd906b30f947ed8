//! The tables `[[s3.issuers]]` of a node's configuration file.

use std::path::Path;

use hedgerow_http::client::is_secure_url;
use hedgerow_s3::IssuerConfig;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::text_file;

const URL: &str = "s3.issuers.url";
const AUDIENCE: &str = "s3.issuers.audience";
const JWKS_URL: &str = "s3.issuers.jwks_url";
const JWKS_FILE: &str = "s3.issuers.jwks_file";
const CA_FILE: &str = "s3.issuers.ca_file";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerTable {
    url: Spanned<String>,
    audience: Spanned<Audience>,
    jwks_url: Option<Spanned<String>>,
    jwks_file: Option<Spanned<String>>,
    ca_file: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings")]
enum Audience {
    One(String),
    Several(Vec<String>),
}

/// Checks the tables and reads the files that they name, whose paths are relative to `directory`.
pub(super) fn resolve(
    places: &mut Places<'_>,
    tables: Vec<IssuerTable>,
    directory: &Path,
) -> anyhow::Result<Vec<IssuerConfig>> {
    let mut all = Vec::<IssuerConfig>::new();
    for table in tables {
        let issuer = table.resolve(places, directory)?;
        if all.iter().any(|earlier| earlier.url == issuer.url) {
            return Err(places.wrong(URL, 0, &format!("{:?} is listed twice", issuer.url)));
        }
        all.push(issuer);
    }
    Ok(all)
}

impl IssuerTable {
    fn resolve(self, places: &mut Places<'_>, directory: &Path) -> anyhow::Result<IssuerConfig> {
        let mut config = IssuerConfig::default();
        config.url = places.take(URL, 0, self.url);
        config.audiences = match places.take(AUDIENCE, 0, self.audience) {
            Audience::One(audience) => vec![audience],
            Audience::Several(audiences) => audiences,
        };
        if config.audiences.is_empty() || config.audiences.iter().any(String::is_empty) {
            return Err(places.wrong(AUDIENCE, 0, "give the claim `aud` of the issuer's tokens"));
        }
        config.jwks_url = self.jwks_url.map(|url| places.take(JWKS_URL, 0, url));
        let insecure = "keys are fetched only over https://, or over http:// from this machine";
        match (
            places.path(JWKS_FILE, self.jwks_file, directory),
            &config.jwks_url,
        ) {
            (Some(_), Some(_)) => {
                return Err(places.wrong(JWKS_FILE, 0, "set either `jwks_file` or `jwks_url`"));
            }
            (Some(path), None) => {
                let keys = text_file::read(&path.display().to_string(), &path);
                let wrong = |error| places.wrong(JWKS_FILE, 0, &format!("{error:#}"));
                config.jwks = Some(keys.map_err(wrong)?);
            }
            (None, Some(url)) if !is_secure_url(url) => {
                return Err(places.wrong(JWKS_URL, 0, insecure));
            }
            (None, None) if !is_secure_url(&config.url) => {
                return Err(places.wrong(URL, 0, insecure));
            }
            (None, _) => {}
        }
        let ca_file = places.path(CA_FILE, self.ca_file, directory);
        let ca_pem = ca_file.as_deref().map(hedgerow_pki::read_pem).transpose();
        config.ca_pem = ca_pem.map_err(|error| places.wrong(CA_FILE, 0, &error.to_string()))?;
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use crate::gateway::Protocol;

    const S3: &str = "name = 'n'\ndata_directory = '/d'\nlisten = 'n.lan:1'\nseeds = ['n.lan:1']\n\
        [[pool]]\ndirectory = 'p'\ncapacity = '100GiB'\n\
        [s3]\nlisten = 'a:2'\npublic_url = 'https://Store.example.org:9/'\n\
        [[s3.issuers]]\nurl = 'https://a'\naudience = 'one'\n[[s3.issuers]]\n";

    #[test]
    fn issuers_and_the_public_url_are_read() {
        let file = parse(&format!("{S3}url = 'https://b'\naudience = ['x', 'y']")).unwrap();
        let gateway = &file.gateways[0];
        let Protocol::S3(_, options) = &gateway.protocol else {
            panic!("{gateway:?}");
        };
        assert_eq!(options.issuers[0].audiences, ["one"]);
        assert_eq!(options.issuers[1].audiences, ["x", "y"]);
        assert_eq!(
            gateway.public_url.as_deref(),
            Some("https://Store.example.org:9")
        );
        for name in ["n", "n.lan", "store.example.org"] {
            assert!(options.own_names.iter().any(|own| own == name), "{name}");
        }
    }

    #[test]
    fn a_wrong_issuer_is_named_with_its_line() {
        for (url, more, error) in [
            (
                "https://a",
                "'x'",
                "line 15: s3.issuers.url: \"https://a\" is listed twice",
            ),
            (
                "http://b",
                "'x'",
                "line 15: s3.issuers.url: keys are fetched only",
            ),
            ("https://b", "[]", "line 16: s3.issuers.audience: "),
            ("https://b", "7", "a string or a list of strings"),
            ("b", "'x'\njwks_url = 'b'", "line 17: s3.issuers.jwks_url: "),
            (
                "b",
                "'x'\njwks_file = 'none'",
                "line 17: s3.issuers.jwks_file: /none",
            ),
            ("b", "'x'\njwks_file = 'f'\njwks_url = 'u'", "set either"),
        ] {
            let found = parse(&format!("{S3}url = '{url}'\naudience = {more}")).unwrap_err();
            assert!(found.to_string().contains(error), "{error} in {found}");
        }
    }
}
