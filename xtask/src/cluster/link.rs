//! [`Link`]: TCP relays on loopback that count, delay and cut the traffic between two clusters.
//!
//! It does not model congestion or TCP's windows: each relay acknowledges data at once.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{scope, sleep, spawn};
use std::time::{Duration, Instant};

/// The most that one read takes.
const CHUNK_BYTES: usize = 64 << 10;
/// Chunks in flight in one direction of a connection: far more than a delay of 50 ms holds back.
const CHUNKS_MAX: usize = 1024;

/// Dropping it closes its listeners.
#[derive(Default)]
pub(crate) struct Link {
    state: Arc<Mutex<State>>,
    listeners: Vec<SocketAddr>,
}

#[derive(Default)]
struct State {
    bytes: u64,
    /// The count of bytes at which it is cut.
    cut_at: Option<u64>,
    delay: Duration,
    is_dropped: bool,
}

impl State {
    fn is_cut(&self) -> bool {
        self.is_dropped || self.cut_at.is_some_and(|limit| self.bytes >= limit)
    }

    /// Counts a chunk, and returns when it is due; `None` if the link is cut.
    fn admit(&mut self, bytes: usize) -> Option<Instant> {
        if self.is_cut() {
            return None;
        }
        self.bytes += bytes as u64;
        Some(Instant::now() + self.delay)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no panic under this lock")
}

impl Link {
    /// Returns a new address that leads to `target`.
    pub(crate) fn relay_to(&mut self, target: &str) -> anyhow::Result<SocketAddr> {
        let (listener, target) = (TcpListener::bind("127.0.0.1:0")?, target.parse()?);
        let (address, state) = (listener.local_addr()?, Arc::clone(&self.state));
        spawn(move || {
            for client in listener.incoming().take_while(|_| !lock(&state).is_dropped) {
                let state = Arc::clone(&state);
                spawn(move || relay(&client?, target, &state));
            }
        });
        self.listeners.push(address);
        Ok(address)
    }

    /// What all its relays have carried, in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        lock(&self.state).bytes
    }

    /// Delays each direction by `delay`.
    pub(crate) fn set_delay(&self, delay: Duration) {
        lock(&self.state).delay = delay;
    }

    /// Carries `bytes` more, and then closes every connection that sends anything.
    pub(crate) fn cut_after(&self, bytes: u64) {
        let mut state = lock(&self.state);
        state.cut_at = Some(state.bytes + bytes);
    }

    pub(crate) fn restore(&self) {
        lock(&self.state).cut_at = None;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        lock(&self.state).is_dropped = true;
        for address in &self.listeners {
            // Wakes the thread that accepts.
            drop(TcpStream::connect(address));
        }
    }
}

fn relay(client: &TcpStream, target: SocketAddr, state: &Mutex<State>) -> std::io::Result<()> {
    let server = TcpStream::connect(target)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    scope(|scope| {
        scope.spawn(|| forward(client, &server, state));
        forward(&server, client, state);
    });
    Ok(())
}

/// Reads and writes on separate threads, so that the delay does not limit the rate.
fn forward(mut from: &TcpStream, mut to: &TcpStream, state: &Mutex<State>) {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    scope(|scope| {
        scope.spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                let due = lock(state).admit(count);
                if due.is_none_or(|due| sender.send((due, buffer[..count].to_vec())).is_err()) {
                    break;
                }
            }
        });
        for (due, chunk) in chunks {
            sleep(Instant::saturating_duration_since(&due, Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        for stream in [from, to] {
            drop(stream.shutdown(Shutdown::Both));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_counts_and_delays_both_directions_until_it_is_cut() {
        let (server, mut link) = (TcpListener::bind("127.0.0.1:0").unwrap(), Link::default());
        let address = link
            .relay_to(&server.local_addr().unwrap().to_string())
            .unwrap();
        let echo = || {
            let (mut near, mut far) = (TcpStream::connect(address)?, server.accept()?.0);
            let mut word = [0; 4];
            near.write_all(b"ping")?;
            far.read_exact(&mut word)?;
            far.write_all(&word)?;
            near.read_exact(&mut word).map(|()| word)
        };
        let (began, delay) = (Instant::now(), Duration::from_millis(10));
        link.set_delay(delay);
        link.cut_after(8);
        assert_eq!(&echo().unwrap(), b"ping");
        assert!(began.elapsed() >= 2 * delay);
        assert!(echo().is_err());
        link.restore();
        assert_eq!((&echo().unwrap(), link.bytes()), (b"ping", 16));
    }
}
