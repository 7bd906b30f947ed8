//! The node that is configured on this machine, which commands talk to by default.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use anyhow::Context as _;
use hedgerow_admin::{AdminError, ErrorCode};
use serde::Deserialize;

use crate::client::ClientOptions;
use crate::dev;

const CONFIG_DEFAULT: &str = "/etc/hedgerow/node.toml";
/// On loopback a connection is taken or refused at once.
const DEV_TIMEOUT: Duration = Duration::from_millis(500);

/// The keys that a command needs. It can read them without the files that other keys name.
#[derive(Deserialize)]
struct Addresses {
    listen: String,
    advertise: Option<String>,
    seeds: Vec<String>,
}

fn chosen_path() -> Option<PathBuf> {
    std::env::var_os("HEDGEROW_CONFIG")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
}

/// Where its configuration is, or would be.
pub(crate) fn config_path() -> PathBuf {
    chosen_path().unwrap_or_else(|| CONFIG_DEFAULT.into())
}

/// Whether a command with `options` is meant for that node.
///
/// A user's `hedgerow dev` comes first. If that is stopped the command is refused, since a script that
/// was written for it must not reach a real cluster.
pub(crate) fn is_meant(options: &ClientOptions) -> Result<bool, AdminError> {
    if options.connect.is_some() || options.dir.is_some() || !config_path().exists() {
        return Ok(false);
    }
    let is_chosen = chosen_path().is_some() || options.credential.is_some();
    let Some(dev) = dev::addresses(None).ok().filter(|_| !is_chosen) else {
        return Ok(true);
    };
    let is_open = |address: SocketAddr| TcpStream::connect_timeout(&address, DEV_TIMEOUT).is_ok();
    if dev
        .iter()
        .filter_map(|address| address.parse().ok())
        .any(is_open)
    {
        static NOTICE: Once = Once::new();
        NOTICE.call_once(|| {
            eprintln!(
                "note: this command goes to your `hedgerow dev`. For this server's cluster, set \
                 HEDGEROW_CONFIG={CONFIG_DEFAULT}"
            );
        });
        return Ok(false);
    }
    let text = format!(
        "this user's `hedgerow dev` is stopped. For this server's cluster, delete the directory of \
         `dev`, or set HEDGEROW_CONFIG={CONFIG_DEFAULT}"
    );
    Err(AdminError::new(ErrorCode::Unreachable, text))
}

/// The RPC addresses of that node and of its seeds, separated by commas.
pub(crate) fn addresses() -> anyhow::Result<String> {
    let path = config_path();
    let unusable = || {
        let path = path.display();
        format!("{path} cannot be read: run `hedgerow doctor`, or name a node with --connect")
    };
    let text = std::fs::read_to_string(&path).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => format!(
                "this account may not read {}: name a node with --connect or HEDGEROW_CONNECT, or \
                 run `chmod 644` on the file if it holds no secret",
                path.display()
            ),
            _ => unusable(),
        };
        anyhow::Error::new(error).context(advice)
    })?;
    // The parser's error would quote a line, which may hold a secret.
    let file = toml::from_str::<Addresses>(&text)
        .ok()
        .with_context(unusable)?;
    let mut all = vec![file.advertise.unwrap_or(file.listen)];
    for seed in file.seeds {
        if !all.contains(&seed) {
            all.push(seed);
        }
    }
    Ok(all.join(","))
}
