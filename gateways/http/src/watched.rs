//! [`Watch`]: keeps a connection's [`Activity`] up to date, and tells when its deadline has passed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hedgerow_env::{Env, Instant, StreamIo};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::pace::{Activity, Wait};

/// Between two looks at a connection's deadline, which saves a timer for each request and write.
const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// The activity of one connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Watch {
    env: Env,
    activity: Arc<Mutex<Activity>>,
}

impl Watch {
    pub(crate) fn new(env: &Env) -> Self {
        Self {
            env: env.clone(),
            activity: Arc::new(Mutex::new(Activity::new(env.now()))),
        }
    }

    /// Calls `step` with the activity and the present instant.
    pub(crate) fn step<T>(&self, step: impl FnOnce(&mut Activity, Instant) -> T) -> T {
        let mut activity = self.activity.lock().expect("no panic under this lock");
        step(&mut activity, self.env.now())
    }

    /// `io`, with its reads and writes reported here.
    pub(crate) fn over(&self, io: StreamIo) -> Watched {
        let watch = self.clone();
        Watched { io, watch }
    }

    /// Completes when the client has taken too long.
    pub(crate) async fn expired(&self) -> Wait {
        loop {
            let (deadline, now) = self.step(|activity, now| (activity.deadline(), now));
            let look = match deadline {
                Some((deadline, wait)) if deadline <= now => return wait,
                Some((deadline, _)) => deadline.min(now + LOOK_PERIOD),
                None => now + LOOK_PERIOD,
            };
            self.env.sleep_until(look).await;
        }
    }

    fn note_write(&self, written: &Poll<io::Result<usize>>) {
        match written {
            Poll::Pending => self.step(Activity::write_blocked),
            Poll::Ready(Ok(bytes)) => self.step(|activity, now| activity.wrote(now, *bytes)),
            Poll::Ready(Err(_)) => {}
        }
    }
}

/// A connection under a [`Watch`].
pub(crate) struct Watched {
    io: StreamIo,
    watch: Watch,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        self.watch.step(Activity::received);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        self.watch.note_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(context).map_ok(|()| 0);
        self.watch.note_write(&flushed);
        flushed.map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
