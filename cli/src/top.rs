//! The command `hedgerow top`: a live view on a terminal, and single reports elsewhere.
//!
//! Invariant: without a terminal it ends by itself, unless `--interval` asks for repetition.

mod screen;
mod view;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminError, ErrorCode, Rates, RatesQuery};
use hedgerow_protocol::{RATE_DISKS_MAX, RATE_WINDOW_SECONDS_MAX};

use self::screen::Screen;
use self::view::Size;
use crate::client::Session;
use crate::out::say;
use crate::process::stop_signal;
use crate::{duration, render};

/// Proxies count by the second, so nothing changes more often.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Rates are averaged over the interval, and at least over this.
const WINDOW_SECONDS_MIN: u16 = 3;
/// The longest chart of the live view.
const CHART_SECONDS: u16 = 120;

/// `hedgerow top`
#[derive(Args, Debug)]
pub(crate) struct TopOptions {
    /// Only this disk
    disk: Option<String>,
    /// Print one report and exit. This is the default with --json and when output is not a terminal
    #[arg(long)]
    once: bool,
    /// Time between reports, such as 5s [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = interval, conflicts_with = "once")]
    interval: Option<Duration>,
    /// List at most so many of the busiest disks
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u16).range(..=i64::from(RATE_DISKS_MAX)))]
    limit: u16,
}

/// A bare number is seconds, as for `top -d` and `iostat`.
fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration::parse(text)
        .or_else(|error| duration::parse(&format!("{text}s")).or(Err(error)))?;
    match (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
        true => Ok(interval),
        false => Err("the interval must be 1s to 1h".into()),
    }
}

#[inline(never)]
pub(crate) fn run(
    session: &Session,
    options: TopOptions,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let is_live = !options.once && !session.options.json && has_screen();
        let interval = options.interval.unwrap_or(INTERVAL_MIN);
        let seconds = u16::try_from(interval.as_secs()).unwrap_or(u16::MAX);
        let query = RatesQuery {
            disk: options.disk,
            window_seconds: Some(seconds.clamp(WINDOW_SECONDS_MIN, RATE_WINDOW_SECONDS_MAX)),
            history_seconds: is_live.then_some(CHART_SECONDS),
            limit: Some(options.limit),
        };
        let asking = session.client.rates(&query);
        let first = session.wait("asking the proxies", asking).await?;
        if is_live {
            let screen = Screen::enter();
            return tokio::select! {
                biased;
                () = stop_signal() => Ok(()),
                () = screen.quit_key(&session.env) => Ok(()),
                ended = show(session, &query, interval, &screen, first) => ended,
            };
        }
        print(session, &first);
        while options.interval.is_some() {
            session.env.sleep(interval).await;
            let rates = session.client.rates(&query).await?;
            if !session.options.json {
                say!();
            }
            print(session, &rates);
        }
        Ok(())
    })
}

fn has_screen() -> bool {
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    std::io::stdout().is_terminal() && !is_dumb
}

fn print(session: &Session, rates: &Rates) {
    match session.options.json {
        true => say!("{}", render::json(rates)),
        false => say!("{}", view::report(rates).join("\n")),
    }
}

/// Redraws until an error that will not pass. Meanwhile the last figures stay, marked as old.
async fn show(
    session: &Session,
    query: &RatesQuery,
    interval: Duration,
    screen: &Screen,
    mut rates: Rates,
) -> anyhow::Result<()> {
    let mut problem = None;
    loop {
        let draw =
            |size: Size| view::screen(&rates, query.disk.as_deref(), problem.as_deref(), size);
        let next = async {
            session.env.sleep(interval).await;
            session.client.rates(query).await
        };
        match screen.showing(draw, next).await {
            Ok(fresh) => (rates, problem) = (fresh, None),
            Err(error) if may_pass(&error) => problem = Some(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
}

fn may_pass(error: &AdminError) -> bool {
    use ErrorCode::{Unavailable, UnknownOutcome, Unreachable};
    matches!(error.code, Unreachable | Unavailable | UnknownOutcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_a_duration_or_a_number_of_seconds() {
        assert_eq!(interval("2"), Ok(Duration::from_secs(2)));
        assert_eq!(interval("1m"), Ok(Duration::from_secs(60)));
        assert!(interval("0").unwrap_err().contains("1s to 1h"));
        assert!(
            interval("soon")
                .unwrap_err()
                .contains("\"soon\" is not a duration")
        );
    }
}
