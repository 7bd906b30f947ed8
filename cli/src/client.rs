//! What the commands that talk to a cluster share: where to connect, and how to print a result.

use std::path::PathBuf;

use clap::Args;
use hedgerow_admin::AdminClient;
use hedgerow_env::Env;

use crate::{dev, local_node, pki, progress, tls};

/// Where to connect, and the output format.
#[derive(Args, Debug, Clone)]
pub(crate) struct ClientOptions {
    /// RPC addresses of any nodes, HOST[:PORT], separated by commas; the port is 7100 by default
    /// [default: those of `hedgerow dev`, or the node in /etc/hedgerow/node.toml]
    #[arg(
        long,
        global = true,
        value_name = "ADDR",
        env = "HEDGEROW_CONNECT",
        value_parser = node_addresses
    )]
    pub(crate) connect: Option<String>,
    /// Connect to the `hedgerow dev` cluster in this directory
    #[arg(long, global = true, value_name = "DIR", conflicts_with = "connect")]
    pub(crate) dir: Option<PathBuf>,
    /// Authenticate with this credential, over TLS [default: ~/.config/hedgerow/credential.pem or
    /// /etc/hedgerow/credential.pem, if there is one]
    #[arg(long, global = true, value_name = "FILE", env = "HEDGEROW_CREDENTIAL")]
    pub(crate) credential: Option<PathBuf>,
    /// Connect without TLS to nodes that have none, even with a credential
    #[arg(
        long,
        global = true,
        env = "HEDGEROW_ALLOW_PLAINTEXT",
        value_parser = clap::builder::BoolishValueParser::new()
    )]
    pub(crate) allow_plaintext: bool,
    /// Print results and errors as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

fn node_addresses(text: &str) -> Result<String, String> {
    // A bare number is a port without its host. A resolver would take it for an IPv4 address.
    let completed = |address: &str| match address.bytes().all(|byte| byte.is_ascii_digit()) {
        true => address.to_owned(),
        false => pki::with_port(address, pki::RPC_PORT),
    };
    let addresses = Vec::from_iter(text.split(',').map(str::trim).map(completed));
    (addresses.iter()).try_for_each(|address| hedgerow_node::check_address(address, false))?;
    Ok(addresses.join(","))
}

/// One command's connection to a cluster.
pub(crate) struct Session {
    pub(crate) env: Env,
    pub(crate) client: AdminClient,
    /// Those that `client` asks.
    pub(crate) addresses: Vec<String>,
    /// The first of them is that of this server's node.
    pub(crate) is_local: bool,
    pub(crate) options: ClientOptions,
}

impl Session {
    /// For the nodes that `options` name, or else for this machine's, or the development cluster's.
    pub(crate) fn open(env: Env, options: ClientOptions) -> anyhow::Result<Self> {
        let mut found = options.clone();
        let is_local = local_node::is_meant(&options)?;
        if is_local {
            found.connect = Some(local_node::addresses()?);
        }
        let addresses: Vec<String> = match &found.connect {
            Some(addresses) => addresses.split(',').map(str::to_owned).collect(),
            None => dev::addresses(options.dir.as_deref())?,
        };
        let env = tls::session_env(env, &found)?;
        Ok(Self {
            client: AdminClient::new(env.clone(), addresses.clone())?,
            addresses,
            is_local,
            env,
            options,
        })
    }

    /// As [`Self::open`], but without any node if this server's configuration cannot be read.
    pub(crate) fn open_to_diagnose(env: Env, options: ClientOptions) -> anyhow::Result<Self> {
        if !local_node::is_meant(&options)? || local_node::addresses().is_ok() {
            return Self::open(env, options);
        }
        let client = AdminClient::new(env.clone(), Vec::new())?;
        Ok(Self {
            env,
            client,
            addresses: Vec::new(),
            is_local: true,
            options,
        })
    }

    /// Awaits a request. If it is slow, a terminal shows `activity` and the node being asked.
    pub(crate) async fn wait<T>(&self, activity: &str, request: impl Future<Output = T>) -> T {
        let what = || format!("{activity} through {}", self.client.current_address());
        progress::shown(&self.env, what, request).await
    }

    /// Awaits long work. A terminal shows what `line` returns, once a second.
    pub(crate) async fn show<T>(
        &self,
        line: impl Fn() -> String,
        work: impl Future<Output = T>,
    ) -> T {
        progress::shown(&self.env, line, work).await
    }
}

impl ClientOptions {
    /// A command line for the same cluster, to be pasted into a shell.
    pub(crate) fn command_line(&self, arguments: &str) -> String {
        let arguments = match self.allow_plaintext {
            true => &format!("{arguments} --allow-plaintext"),
            false => arguments,
        };
        let (flag, value) = match (&self.connect, &self.dir) {
            (Some(address), _) => ("--connect", address.clone()),
            (None, Some(directory)) => ("--dir", directory.display().to_string()),
            (None, None) => return format!("hedgerow {arguments}"),
        };
        let line = format!("hedgerow {arguments} {flag} {}", shell_word(&value));
        match &self.credential {
            Some(path) => format!(
                "{line} --credential {}",
                shell_word(&path.to_string_lossy())
            ),
            None => line,
        }
    }
}

/// `text` as one word of a POSIX shell.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_rpc_port() {
        for (given, completed) in [
            ("10.0.0.1", "10.0.0.1:7100"),
            ("node-1, node-2:7200", "node-1:7100,node-2:7200"),
            ("fd00::1,[fd00::2]", "[fd00::1]:7100,[fd00::2]:7100"),
            ("[::1]:7200", "[::1]:7200"),
        ] {
            assert_eq!(node_addresses(given).as_deref(), Ok(completed));
        }
        for wrong in ["", "a,", "7100", ":7100", "a:", "a:0", "a:b", "http://a"] {
            assert!(node_addresses(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_suggested_command_reaches_the_same_cluster() {
        let line = |connect: Option<&str>, dir: Option<&str>| {
            let options = ClientOptions {
                connect: connect.map(Into::into),
                dir: dir.map(Into::into),
                credential: None,
                allow_plaintext: false,
                json: false,
            };
            options.command_line("status")
        };
        assert_eq!(line(None, None), "hedgerow status");
        assert_eq!(line(Some("a:1"), None), "hedgerow status --connect a:1");
        let quoted = r"hedgerow status --dir '/it'\''s $x'";
        assert_eq!(line(None, Some("/it's $x")), quoted);
    }
}
