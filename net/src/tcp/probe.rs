//! [`TcpProbe`]: asks the kernel when a socket last heard from its peer.
//!
//! Invariant: the descriptor is used only under the lock, and until [`TcpProbe::detach`].

use std::os::fd::{AsRawFd as _, BorrowedFd, RawFd};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{PeerProbe, PeerState};
use socket2::{SockRef, TcpKeepalive};
use tokio::time::Instant;

/// For a peer that was found silent. It still has a minute until its connection ends.
const FAST_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(PeerState::SILENCE_MAX)
    .with_interval(Duration::from_secs(1))
    .with_retries(59);
/// Linux's `tcpi_state` after a reset or a time-out.
const TCP_CLOSE: u8 = 7;
/// Linux's `tcpi_state` after the peer's FIN.
const TCP_CLOSE_WAIT: u8 = 8;

pub(super) struct TcpProbe(Mutex<Watched>);

struct Watched {
    socket: Option<RawFd>,
    alive_until: Instant,
    is_probing: bool,
}

impl TcpProbe {
    /// The owner of `socket` must call [`TcpProbe::detach`] before it closes it.
    pub(super) fn new(socket: RawFd) -> Self {
        Self(Mutex::new(Watched {
            socket: Some(socket),
            alive_until: Instant::now(),
            is_probing: false,
        }))
    }

    pub(super) fn detach(&self) {
        let mut watched = self.watched();
        watched.refresh();
        watched.socket = None;
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl PeerProbe for TcpProbe {
    fn state(&self) -> PeerState {
        let mut watched = self.watched();
        match Instant::now() < watched.alive_until {
            true => PeerState::Alive,
            false => watched.refresh(),
        }
    }

    fn has_closed(&self) -> bool {
        let watched = self.watched();
        let state = watched.socket().map(|socket| tcp_info(socket).tcpi_state);
        matches!(state, None | Some(TCP_CLOSE | TCP_CLOSE_WAIT))
    }
}

impl Watched {
    #[expect(unsafe_code, reason = "an owned descriptor would keep the stream open")]
    fn socket(&self) -> Option<BorrowedFd<'_>> {
        // SAFETY: it is open until `detach`, which needs the lock that the caller holds.
        (self.socket).map(|socket| unsafe { BorrowedFd::borrow_raw(socket) })
    }

    fn refresh(&mut self) -> PeerState {
        let Some(socket) = self.socket() else {
            return PeerState::Gone;
        };
        let now = Instant::now();
        let info = tcp_info(socket);
        let silent_ms = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
        let silence = Duration::from_millis(silent_ms.into());
        if let Some(left) = PeerState::SILENCE_MAX.checked_sub(silence) {
            self.alive_until = now + left;
            return PeerState::Alive;
        }
        if info.tcpi_state == TCP_CLOSE {
            return PeerState::Gone;
        }
        // Only once: each call sends a probe at once, and so uses up a retry.
        if !self.is_probing {
            let set = SockRef::from(&socket).set_tcp_keepalive(&FAST_KEEPALIVE);
            self.is_probing = set.is_ok();
        }
        PeerState::Silent
    }
}

/// All zeros if a sandbox refuses the call, so that the peer counts as alive.
#[expect(unsafe_code, reason = "socket2 has no TCP_INFO")]
fn tcp_info(socket: BorrowedFd<'_>) -> libc::tcp_info {
    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).expect("it is small");
    // SAFETY: the structure has only integers, and the kernel writes at most `length` bytes to it.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        );
        info
    }
}
