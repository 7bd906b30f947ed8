//! A progress line on standard error, for work that takes longer than a second.
//!
//! Invariants: nothing is written unless standard error is a terminal; the line is cleared when the
//! work ends or is dropped.
//! Does not: estimate how long the work will take.

use std::pin::pin;
use std::time::Duration;

use hedgerow_env::{ByteCount, Env};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

use crate::render::printable;

/// Quicker work gets no line, and the line is redrawn this often.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// Awaits `work`. A terminal shows what is being done, and for how long.
pub(crate) async fn shown<T>(
    env: &Env,
    what: impl Fn() -> String,
    work: impl Future<Output = T>,
) -> T {
    // This target draws nothing unless it is a terminal.
    drawn(env, what, work, ProgressDrawTarget::stderr()).await
}

/// The line of a copy that has reached `position` of an image, and found `data_bytes` so far.
pub(crate) fn copied(activity: &str, position: u64, size_bytes: u64, data_bytes: u64) -> String {
    let percent = u128::from(position) * 100 / u128::from(size_bytes.max(1));
    let (size, data) = (ByteCount(size_bytes), ByteCount(data_bytes));
    format!("{activity}: {percent} % of {size}, {data} of data")
}

async fn drawn<T>(
    env: &Env,
    what: impl Fn() -> String,
    work: impl Future<Output = T>,
    target: ProgressDrawTarget,
) -> T {
    let mut work = pin!(work);
    let began = env.now();
    if let Ok(value) = env.timeout(REDRAW_INTERVAL, work.as_mut()).await {
        return value;
    }
    let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
    let line = ProgressBar::with_draw_target(None, target)
        .with_style(style)
        .with_finish(ProgressFinish::AndClear);
    loop {
        let seconds = env.now().since(began).as_secs();
        line.set_message(format!("{} ({seconds} s)", printable(&what())));
        if let Ok(value) = env.timeout(REDRAW_INTERVAL, work.as_mut()).await {
            return value;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};
    use std::task::Poll;

    use hedgerow_env::Level;
    use indicatif::TermLike;

    use super::*;
    use crate::production::{Logging, client_env};

    /// A terminal of one line; `None` until something is drawn.
    #[derive(Debug, Clone, Default)]
    struct Screen(Arc<Mutex<Option<String>>>);

    impl Screen {
        fn text(&self) -> Option<String> {
            self.0.lock().unwrap().clone()
        }

        fn target(&self) -> ProgressDrawTarget {
            ProgressDrawTarget::term_like(Box::new(self.clone()))
        }
    }

    impl TermLike for Screen {
        fn width(&self) -> u16 {
            80
        }

        fn move_cursor_up(&self, _: usize) -> io::Result<()> {
            Ok(())
        }

        fn move_cursor_down(&self, _: usize) -> io::Result<()> {
            Ok(())
        }

        fn move_cursor_right(&self, _: usize) -> io::Result<()> {
            Ok(())
        }

        fn move_cursor_left(&self, _: usize) -> io::Result<()> {
            Ok(())
        }

        fn write_line(&self, text: &str) -> io::Result<()> {
            self.write_str(text)
        }

        fn write_str(&self, text: &str) -> io::Result<()> {
            let mut line = self.0.lock().unwrap();
            line.get_or_insert_default().push_str(text);
            Ok(())
        }

        fn clear_line(&self) -> io::Result<()> {
            *self.0.lock().unwrap() = Some(String::new());
            Ok(())
        }

        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
    }

    fn env() -> Env {
        client_env(Logging {
            level: Level::Error,
        })
    }

    #[tokio::test]
    async fn slow_work_gets_a_line_that_is_cleared_afterwards() {
        let screen = Screen::default();
        // Done once the line is there, however slow the machine is.
        let work = std::future::poll_fn(|_| match screen.text() {
            Some(text) if text.contains("deleting the disk (") => Poll::Ready(7),
            _ => Poll::Pending,
        });
        let what = || String::from("deleting the disk");
        let answer = drawn(&env(), what, work, screen.target()).await;
        assert_eq!((answer, screen.text()), (7, Some(String::new())));
    }

    #[tokio::test]
    async fn quick_work_draws_nothing() {
        let screen = Screen::default();
        let answer = drawn(&env(), String::new, async { 7 }, screen.target()).await;
        assert_eq!((answer, screen.text()), (7, None));
    }
}
