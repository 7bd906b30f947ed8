//! The S3 and Swift gateways of `hedgerow dev`, and the access key for them.
//!
//! Invariants: unless an option asks for its address, a gateway never keeps `dev` from starting;
//! the key is the same at every start. Its secret has a file of its own, because earlier releases
//! refuse unknown keys in `dev.toml`.

use std::path::Path;

use anyhow::Context as _;
use hedgerow_admin::{NewAccessKey, new_access_secret};
use hedgerow_env::NetworkError;
use hedgerow_node::Node;
use hedgerow_s3::{IssuerConfig, S3Config, S3Options};

use super::{ANY_FREE_PORT, DevOptions, Endpoints, admin, node_name};
use crate::access_log::{BYTES_DEFAULT, DIRECTORY_DEFAULT, LogFiles};
use crate::api::Https;
use crate::gateway::{self, GatewayOptions, Gateways, Protocol, REGION_DEFAULT};

pub(super) const SECRET_FILE: &str = "dev-secret-key";
const KEY_NAME: &str = "dev";

/// No gateways yet. Their access log will be in `directory`.
pub(super) fn gateways(directory: &Path) -> Gateways {
    Gateways::new(Some(LogFiles {
        directory: directory.join(DIRECTORY_DEFAULT),
        bytes_max: BYTES_DEFAULT,
    }))
}

/// One of the two gateways.
#[derive(Clone, Copy)]
pub(super) enum Gateway {
    S3,
    Swift,
}

impl Gateway {
    /// Not next to the API's port, where a second `dev` is likely to be told to listen.
    fn usual_address(self) -> &'static str {
        match self {
            Self::S3 => "127.0.0.1:7900",
            Self::Swift => "127.0.0.1:7980",
        }
    }

    /// Listens at the usual address, or else at a free port.
    pub(super) async fn serve(
        self,
        (node, all): (&Node, &mut Gateways),
        dev: &DevOptions,
    ) -> anyhow::Result<()> {
        match self.serve_at((node, all), self.usual_address(), dev).await {
            Err(error) if error.is::<NetworkError>() => {
                self.serve_at((node, all), ANY_FREE_PORT, dev).await
            }
            result => result,
        }
    }

    pub(super) async fn serve_at(
        self,
        (node, all): (&Node, &mut Gateways),
        listen: &str,
        dev: &DevOptions,
    ) -> anyhow::Result<()> {
        let protocol = match self {
            Self::S3 => Protocol::S3(
                S3Config {
                    region: REGION_DEFAULT.into(),
                    domains: vec!["localhost".into()],
                },
                s3_options(node, dev),
            ),
            Self::Swift => Protocol::Swift(Box::default()),
        };
        let options = GatewayOptions {
            listen: listen.to_owned(),
            https: Https::Off,
            protocol,
            secret_file: None,
            public_url: None,
            shared_address: None,
        };
        all.start(node, options, None).await
    }
}

fn s3_options(node: &Node, dev: &DevOptions) -> S3Options {
    let mut options = S3Options::default();
    options.own_names = gateway::own_names(&node_name(0), &node.rpc_address(), None);
    if let Some(url) = &dev.issuer {
        let mut issuer = IssuerConfig::default();
        (issuer.url, issuer.audiences) = (url.clone(), vec![dev.audience.clone()]);
        options.issuers.push(issuer);
    }
    options
}

/// An access key without a tenant.
pub(super) struct Key {
    pub(super) id: String,
    pub(super) secret: String,
}

impl Key {
    /// Stores the key of `directory` in the cluster.
    pub(super) async fn store(node: &Node, directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(SECRET_FILE);
        let is_there = path.try_exists();
        let secret = match is_there.with_context(|| path.display().to_string())? {
            true => crate::text_file::read(&path.display().to_string(), &path)?,
            false => {
                let secret = new_access_secret(node.env());
                let text = format!("{secret}\n");
                hedgerow_pki::replace_file(&path, &text, hedgerow_pki::MODE_SECRET)?;
                secret
            }
        };
        let new = NewAccessKey {
            name: KEY_NAME.into(),
            ..NewAccessKey::default()
        };
        let client = admin::client(node);
        let stored = admin::persist(|| client.put_access_key(&new, &secret)).await;
        let key = stored.with_context(|| format!("the access key of {}", path.display()))?;
        Ok(Self { id: key.id, secret })
    }

    /// Two lines of the announcement: a command for each gateway.
    pub(super) fn commands(&self, endpoints: &Endpoints) -> String {
        let (Self { id, secret }, s3, swift) = (self, &endpoints["s3"], &endpoints["swift"]);
        format!(
            "  S3           AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret} \
             aws --endpoint-url {s3} --region {REGION_DEFAULT} s3 ls\n  \
             Swift        swift -A {swift}/auth/v1.0 -U {id} -K {secret} stat"
        )
    }
}
