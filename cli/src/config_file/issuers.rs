//! The tables `[[s3.issuers]]` of a node's configuration file.

use std::path::{Path, PathBuf};

use hedgerow_http::client::is_secure_url;
use hedgerow_s3::{IssuerConfig, IssuerFile};
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::{duration, text_file};

const URL: &str = "s3.issuers.url";
const AUDIENCE: &str = "s3.issuers.audience";
const JWKS_URL: &str = "s3.issuers.jwks_url";
const JWKS_FILE: &str = "s3.issuers.jwks_file";
const JWKS_TOKEN_FILE: &str = "s3.issuers.jwks_token_file";
const CA_FILE: &str = "s3.issuers.ca_file";
const SESSION_GRACE: &str = "s3.issuers.session_grace";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerTable {
    url: Spanned<String>,
    audience: Spanned<Audience>,
    jwks_url: Option<Spanned<String>>,
    jwks_file: Option<Spanned<String>>,
    jwks_token_file: Option<Spanned<String>>,
    ca_file: Option<Spanned<String>>,
    session_grace: Option<Spanned<String>>,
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
                let read = read_now_and_later(path, read_keys);
                let (keys, file) = read.map_err(|problem| places.wrong(JWKS_FILE, 0, &problem))?;
                (config.jwks, config.jwks_file) = (Some(keys), Some(file));
            }
            (None, Some(url)) if !is_secure_url(url) => {
                return Err(places.wrong(JWKS_URL, 0, insecure));
            }
            (None, None) if !is_secure_url(&config.url) => {
                return Err(places.wrong(URL, 0, insecure));
            }
            (None, _) => {}
        }
        if let Some(path) = places.path(JWKS_TOKEN_FILE, self.jwks_token_file, directory) {
            let wrong = |problem: &str| places.wrong(JWKS_TOKEN_FILE, 0, problem);
            if config.jwks_url.is_none() {
                return Err(wrong("set `jwks_url` too: the token is sent only there"));
            }
            let (_, file) = read_now_and_later(path, read_token).map_err(|text| wrong(&text))?;
            config.jwks_token_file = Some(file);
        }
        if let Some(text) = self.session_grace {
            let grace = duration::parse(&places.take(SESSION_GRACE, 0, text)).ok();
            let grace = grace.filter(|grace| *grace <= IssuerConfig::SESSION_GRACE_MAX);
            let problem = "use a time from 0s to 1h, such as \"30m\"";
            config.session_grace = grace.ok_or_else(|| places.wrong(SESSION_GRACE, 0, problem))?;
        }
        let ca_file = places.path(CA_FILE, self.ca_file, directory);
        let ca_pem = ca_file.as_deref().map(hedgerow_pki::read_pem).transpose();
        config.ca_pem = ca_pem.map_err(|error| places.wrong(CA_FILE, 0, &error.to_string()))?;
        Ok(config)
    }
}

/// Reads a file, so that a wrong one stops the node's start, and lets the gateway read it again.
fn read_now_and_later(
    path: PathBuf,
    read: fn(&Path) -> Result<String, String>,
) -> Result<(String, IssuerFile), String> {
    Ok((read(&path)?, IssuerFile::new(move || read(&path))))
}

fn read_keys(path: &Path) -> Result<String, String> {
    text_file::read(&path.display().to_string(), path).map_err(|error| format!("{error:#}"))
}

/// Errors do not name a path that cannot be opened: it may be the token itself.
fn read_token(path: &Path) -> Result<String, String> {
    let token = text_file::read("the token's file", path).map_err(|error| format!("{error:#}"))?;
    match token.bytes().all(|byte| byte.is_ascii_graphic()) {
        true => Ok(token),
        false => Err("the token's file must hold the token alone, on one line".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::read_token;
    use crate::gateway::Protocol;

    const S3: &str = "name = 'n'\ndata_directory = '/d'\nlisten = 'n.lan:1'\nseeds = ['n.lan:1']\n\
        [[pool]]\ndirectory = 'p'\ncapacity = '100GiB'\n\
        [s3]\nlisten = 'a:2'\npublic_url = 'https://Store.example.org:9/'\n\
        [[s3.issuers]]\nurl = 'https://a'\naudience = 'one'\n[[s3.issuers]]\n";

    #[test]
    fn issuers_and_the_public_url_are_read() {
        let second = "url = 'https://b'\naudience = ['x', 'y']\nsession_grace = '1h'";
        let file = parse(&format!("{S3}{second}")).unwrap();
        let gateway = &file.gateways[0];
        let Protocol::S3(_, options) = &gateway.protocol else {
            panic!("{gateway:?}");
        };
        assert_eq!(options.issuers[0].audiences, ["one"]);
        assert_eq!(options.issuers[1].audiences, ["x", "y"]);
        let graces = [0, 1].map(|index| options.issuers[index].session_grace.as_secs());
        assert_eq!(graces, [0, 3600]);
        assert_eq!(
            gateway.public_url.as_deref(),
            Some("https://Store.example.org:9")
        );
        for name in ["n", "n.lan", "store.example.org"] {
            assert!(options.own_names.iter().any(|own| own == name), "{name}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the token is a real file")]
    fn a_bearer_token_is_read_as_saved_and_never_quoted() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("token");
        let with_token = |path: &str| {
            let keys = format!("jwks_url = 'https://b/keys'\njwks_token_file = '{path}'");
            parse(&format!("{S3}url = 'b'\naudience = 'x'\n{keys}"))
        };
        let name = path.to_str().unwrap();
        std::fs::write(&path, "\u{feff}s3cret\r\n").unwrap();
        assert_eq!(read_token(&path).unwrap(), "s3cret");
        let read = format!("{:?}", with_token(name).unwrap().gateways);
        assert!(read.contains("jwks_token_file: Some") && !read.contains("s3cret"));
        std::fs::write(&path, "Bearer s3cret").unwrap();
        for (path, cause) in [(name, "the token alone"), ("s3cret", "cannot be read")] {
            let error = format!("{:#}", with_token(path).unwrap_err());
            assert!(
                error.contains("line 18") && error.contains(cause),
                "{error}"
            );
            assert!(!error.contains("s3cret"), "{error}");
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
            (
                "https://b",
                "'x'\njwks_token_file = 't'",
                "line 17: s3.issuers.jwks_token_file: set `jwks_url` too",
            ),
            (
                "https://b",
                "'x'\nsession_grace = '61m'",
                "line 17: s3.issuers.session_grace: use a time",
            ),
            (
                "https://b",
                "'x'\nsession_grace = '15'",
                "line 17: s3.issuers.session_grace: use a time",
            ),
        ] {
            let found = parse(&format!("{S3}url = '{url}'\naudience = {more}")).unwrap_err();
            assert!(found.to_string().contains(error), "{error} in {found}");
        }
    }
}
