//! [`Receiver`]: a webhook that notes how late each event arrives, and does little else.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

const DAY_MS: u64 = 86_400_000;

/// Its threads end with the process.
pub(super) struct Receiver {
    address: SocketAddr,
    delays_ms: Arc<Mutex<Vec<u64>>>,
}

impl Receiver {
    pub(super) fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, delays_ms) = (listener.local_addr()?, Arc::<Mutex<Vec<u64>>>::default());
        let shared = Arc::clone(&delays_ms);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let delays_ms = Arc::clone(&shared);
                std::thread::spawn(move || serve(&stream, &delays_ms));
            }
        });
        Ok(Self { address, delays_ms })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    pub(super) fn delays_ms(&self) -> Vec<u64> {
        self.delays_ms.lock().expect("no panic").clone()
    }
}

/// Serves a connection until it closes, or sends something other than an event.
fn serve(mut stream: &TcpStream, delays_ms: &Mutex<Vec<u64>>) -> Option<()> {
    let (mut reader, mut line) = (BufReader::new(stream), String::new());
    let mut length = 0;
    loop {
        line.clear();
        reader
            .read_line(&mut line)
            .ok()
            .filter(|bytes| *bytes > 0)?;
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        } else if line == "\r\n" {
            let mut body = vec![0; length];
            reader.read_exact(&mut body).ok()?;
            let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis();
            let delay = delay_ms(std::str::from_utf8(&body).ok()?, u64::try_from(now).ok()?)?;
            delays_ms.lock().ok()?.push(delay);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").ok()?;
        }
    }
}

/// Compares times of day, which needs no calendar. An event from the near future has no delay.
fn delay_ms(message: &str, now_ms: u64) -> Option<u64> {
    let (_, time) = message.split_once("\"eventTime\":\"")?;
    let field = |range: std::ops::Range<usize>| time.get(range)?.parse::<u64>().ok();
    let seconds = (field(11..13)? * 60 + field(14..16)?) * 60 + field(17..19)?;
    let delay = (now_ms % DAY_MS + DAY_MS - seconds * 1000 - field(20..23)?) % DAY_MS;
    Some(if delay > DAY_MS / 2 { 0 } else { delay })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_may_span_midnight() {
        let message = r#"{"Records":[{"eventTime":"2027-01-01T23:59:59.900Z"}]}"#;
        assert_eq!(delay_ms(message, 3 * DAY_MS + 50), Some(150));
        assert_eq!(delay_ms(message, 3 * DAY_MS - 101), Some(0));
    }
}
