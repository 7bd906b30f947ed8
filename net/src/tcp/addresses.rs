//! Host names with several addresses: connects to the first that answers, listens on all.
//!
//! Invariants: an address that is silent delays the next by [`ATTEMPT_DELAY_MAX`] at most, and one
//! that refuses does not delay it (RFC 8305 5); all listeners of a name have one port.
//! Does not: time out; the caller does.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpSocket};

/// Connections that wait to be accepted; the kernel cuts it to `net.core.somaxconn`.
const BACKLOG: u32 = 1024;
/// The head start of each attempt: RFC 8305 5 recommends the first and forbids less than the second.
const ATTEMPT_DELAY_MAX: Duration = Duration::from_millis(250);
const ATTEMPT_DELAY_MIN: Duration = Duration::from_millis(10);
/// All attempts begin within this time if they can: half the default connect timeout.
const ATTEMPTS_BEGIN_WITHIN: Duration = Duration::from_millis(500);

/// The first connection that `connect` makes to one of `addresses`, which must not be empty; or
/// the last error. The other attempts are cancelled.
pub(super) async fn race<T, F>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let gaps = u32::try_from(addresses.len().saturating_sub(1)).unwrap_or(u32::MAX);
    let delay = (ATTEMPTS_BEGIN_WITHIN / gaps.max(1)).clamp(ATTEMPT_DELAY_MIN, ATTEMPT_DELAY_MAX);
    let mut waiting = interleave(addresses);
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(waiting.pop_front().map(&connect));
        let ended = if waiting.is_empty() {
            running.next().await
        } else {
            match tokio::time::timeout(delay, running.next()).await {
                Ok(ended) => ended,
                Err(_) => continue,
            }
        };
        let outcome = ended.expect("an attempt is running");
        if outcome.is_ok() || (waiting.is_empty() && running.is_empty()) {
            return outcome;
        }
    }
}

/// Alternates IPv6 and IPv4, beginning with the family of the first (RFC 8305 4).
fn interleave(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let family = addresses.first().map(SocketAddr::is_ipv6);
    let is_preferred = |address: &SocketAddr| Some(address.is_ipv6()) == family;
    let (mut preferred, mut other): (VecDeque<_>, VecDeque<_>) =
        addresses.into_iter().partition(is_preferred);
    let mut ordered = VecDeque::new();
    while !(preferred.is_empty() && other.is_empty()) {
        ordered.extend(preferred.pop_front());
        ordered.extend(other.pop_front());
    }
    ordered
}

/// Listens on each of `addresses` that this host has; fails if it has none, or one is taken.
pub(super) fn listen(addresses: Vec<SocketAddr>) -> io::Result<Vec<TcpListener>> {
    let mut listeners: Vec<TcpListener> = Vec::new();
    let mut absent = None;
    for mut address in addresses {
        if let Some(first) = listeners.first() {
            address.set_port(first.local_addr()?.port());
        }
        match listen_at(address) {
            Ok(listener) => listeners.push(listener),
            // Such as `localhost` on a host without IPv6.
            Err(error) if is_absent(&error) => absent = absent.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    match absent {
        Some(error) if listeners.is_empty() => Err(error),
        _ => Ok(listeners),
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT)
    )
}

fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    // A restarted node takes its port back at once.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const ANSWERS: u16 = 3;
    const SLOW: u16 = 4;

    /// Which of these made-up addresses wins, and after how many milliseconds. Opens no socket.
    async fn winner(ports: &[u16]) -> (Option<u16>, u128) {
        let address = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
        let began = Instant::now();
        let won = race(ports.iter().map(address).collect(), async |address| {
            match address.port() {
                SILENT => std::future::pending().await,
                REFUSES => return Err(io::ErrorKind::ConnectionRefused.into()),
                SLOW => sleep(Duration::from_millis(600)).await,
                _ => {}
            }
            Ok(address.port())
        });
        (won.await.ok(), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_does_not_use_up_the_connect_timeout() {
        assert_eq!(winner(&[ANSWERS, SILENT]).await, (Some(ANSWERS), 0));
        assert_eq!(winner(&[SILENT, ANSWERS]).await, (Some(ANSWERS), 250));
        assert_eq!(winner(&[REFUSES, ANSWERS]).await, (Some(ANSWERS), 0));
        assert_eq!(winner(&[SLOW, SILENT, REFUSES]).await, (Some(SLOW), 600));
        assert_eq!(winner(&[REFUSES, REFUSES]).await, (None, 0));
        let many = [SILENT, SILENT, SILENT, SILENT, SILENT, ANSWERS];
        assert_eq!(winner(&many).await, (Some(ANSWERS), 500));
    }

    #[test]
    fn families_alternate() {
        let given = ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"];
        let ordered = interleave(given.map(|text| text.parse().unwrap()).to_vec());
        let ports: Vec<u16> = ordered.iter().map(SocketAddr::port).collect();
        assert_eq!(ports, [1, 4, 2, 3]);
    }
}
