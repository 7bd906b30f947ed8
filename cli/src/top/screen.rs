//! [`Screen`]: the terminal while `top` owns it.
//!
//! Invariant: dropping it gives the terminal back as it was found.

use std::io::{IsTerminal as _, Read as _};
use std::pin::pin;

use console::Term;
use hedgerow_env::Env;
use tokio::signal::unix::{SignalKind, signal};

use super::view::Size;
use crate::out;

/// Switches to the alternate screen and hides the cursor, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";

pub(super) struct Screen {
    /// The modes of standard input before; `None` if it is not a terminal.
    modes: Option<libc::termios>,
}

impl Screen {
    pub(super) fn enter() -> Self {
        let modes = input_modes();
        if let Some(mut keys) = modes {
            keys.c_lflag &= !(libc::ICANON | libc::ECHO);
            (keys.c_cc[libc::VMIN], keys.c_cc[libc::VTIME]) = (1, 0);
            // Ctrl-Z and Ctrl-\ would leave the shell on this screen.
            (keys.c_cc[libc::VSUSP], keys.c_cc[libc::VQUIT]) = (0, 0);
            set_input_modes(&keys);
        }
        out::write(format_args!("{ENTER}"));
        Self { modes }
    }

    /// Completes when `q` is pressed.
    pub(super) async fn quit_key(&self, env: &Env) {
        let pressed = || {
            let mut keys = std::io::stdin().lock().bytes().map_while(Result::ok);
            keys.any(|key| key.eq_ignore_ascii_case(&b'q'))
        };
        if !std::io::stdin().is_terminal() || !env.blocking("keyboard", pressed).await {
            std::future::pending::<()>().await;
        }
    }

    /// Shows what `lines` returns until `work` is done, again whenever the window is resized.
    pub(super) async fn showing<T>(
        &self,
        lines: impl Fn(Size) -> Vec<String>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut resized = signal(SignalKind::window_change()).expect("SIGWINCH can be caught");
        let mut work = pin!(work);
        loop {
            let (rows, columns) = Term::stdout().size();
            let (rows, columns) = (rows.into(), columns.into());
            let lines = lines(Size { rows, columns });
            let placed = |(row, line)| format!("\x1b[{row}H{CLEAR_LINE}{line}");
            let mut frame: String = (1..).zip(&lines).map(placed).collect();
            if lines.len() < rows {
                frame.push_str(&format!("\x1b[{}H{CLEAR_BELOW}", lines.len() + 1));
            }
            out::write(format_args!("{frame}"));
            tokio::select! {
                biased;
                done = &mut work => return done,
                _ = resized.recv() => {}
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if let Some(modes) = &self.modes {
            set_input_modes(modes);
        }
        out::write(format_args!("{LEAVE}"));
    }
}

#[expect(unsafe_code, reason = "std has no terminal modes")]
fn input_modes() -> Option<libc::termios> {
    let mut modes = std::mem::MaybeUninit::zeroed();
    // SAFETY: the pointer is valid for the call to fill, and all zeros is a valid `termios`.
    unsafe {
        (libc::tcgetattr(libc::STDIN_FILENO, modes.as_mut_ptr()) == 0).then(|| modes.assume_init())
    }
}

#[expect(unsafe_code, reason = "std has no terminal modes")]
fn set_input_modes(modes: &libc::termios) {
    // SAFETY: the pointer is valid for the call to read. A failure only leaves keys echoed.
    unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, modes) };
}
