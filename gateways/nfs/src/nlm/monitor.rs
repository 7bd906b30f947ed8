//! Asks a client's status monitor (NSM) for its state, a number that rises when the host restarts.
//!
//! Invariant: the monitor at an address speaks for a lock only if it had the lock's state when that
//! was taken. Behind a translated address it may be another host's.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use hedgerow_env::{Env, Instant};

use crate::client::Transport;
use crate::portmap::{GETADDR, Mapping};
use crate::rpc::program;
use crate::xdr::Encoder;

pub(crate) const SM_STAT: u32 = 1;
const PORTMAPPER_PORT: u16 = 111;
/// For each of the two calls. A host's first lock waits for them.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an answer, or the lack of one, is remembered.
const LIFETIME: Duration = Duration::from_mins(10);
const HOSTS_MAX: usize = 4096;

/// `None` if the host has no monitor that answers over TCP.
pub(crate) async fn state_of(env: &Env, host: IpAddr) -> Option<u32> {
    let call = async |port, procedure, arguments| {
        let mut transport = Transport::new(env, &SocketAddr::new(host, port).to_string(), 1);
        (transport.user, transport.timeout) = (None, CALL_TIMEOUT);
        transport.call(procedure, arguments).await.ok()
    };
    let mut arguments = Encoder::new();
    Mapping::new((program::NSM, 1), host, 0).encode(&mut arguments);
    let mut found = call(PORTMAPPER_PORT, (program::PORTMAP, 3, GETADDR), arguments).await?;
    let port = port_in(&found.opaque(255).ok()?)?;
    let mut arguments = Encoder::new();
    arguments.opaque(b"localhost");
    let mut results = call(port, (program::NSM, 1, SM_STAT), arguments).await?;
    let _could_monitor = results.u32().ok()?;
    results.u32().ok()
}

/// The port of a universal address.
fn port_in(address: &[u8]) -> Option<u16> {
    let mut numbers = str::from_utf8(address).ok()?.rsplit('.');
    let (low, high) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    Some(u16::from_be_bytes([high, low]))
}

/// For each address and state, whether its monitor had that state.
#[derive(Default)]
pub(super) struct Monitors(Mutex<BTreeMap<(IpAddr, u32), (bool, Instant)>>);

impl Monitors {
    pub(super) async fn confirms(&self, env: &Env, host: IpAddr, state: u32) -> bool {
        let all = || self.0.lock().expect("no panic under this lock");
        let known = all().get(&(host, state)).copied();
        if let Some((confirms, _)) = known.filter(|(_, until)| env.now() < *until) {
            return confirms;
        }
        let confirms = Box::pin(state_of(env, host)).await == Some(state);
        let mut all = all();
        if all.len() >= HOSTS_MAX {
            all.pop_first();
        }
        all.insert((host, state), (confirms, env.now() + LIFETIME));
        confirms
    }
}
