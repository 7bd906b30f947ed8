//! The command `hedgerow tenant usage`.
//!
//! Invariant: every form names the gaps. With CSV they go to standard error as well.

use clap::Args;
use hedgerow_admin::{AdminError, ErrorCode, Usage, UsageFigures, UsagePeriod};
use hedgerow_env::ByteCount;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::{confirm, render};

/// `hedgerow tenant usage`
#[derive(Args, Debug)]
pub(crate) struct UsageOptions {
    /// Only this tenant, and deleted ones that had its name
    name: Option<String>,
    /// A month in UTC, such as 2027-01 [default: the present one]
    #[arg(long, value_name = "YYYY-MM", value_parser = |text: &str| period(text, false))]
    month: Option<UsagePeriod>,
    /// A day in UTC, such as 2027-01-31
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = |text: &str| period(text, true))]
    #[arg(conflicts_with = "month")]
    day: Option<UsagePeriod>,
    /// A row for each tenant and day
    #[arg(long)]
    by_day: bool,
    /// Print CSV, with exact numbers
    #[arg(long)]
    csv: bool,
}

fn period(text: &str, is_day: bool) -> Result<UsagePeriod, String> {
    match text.trim().parse::<UsagePeriod>()? {
        period if period.is_day() == is_day => Ok(period),
        _ if is_day => Err("that is a month: use --month".into()),
        _ => Err("that is a day: use --day".into()),
    }
}

pub(super) async fn run(session: &Session, options: UsageOptions) -> Result<(), AdminError> {
    if options.csv && session.options.json {
        return Err(AdminError::new(
            ErrorCode::Invalid,
            "give --csv or --json, not both",
        ));
    }
    let asking = (session.client).usage(options.name.as_deref(), options.day.or(options.month));
    let usage = session.wait("reading the usage", asking).await?;
    let gaps = Vec::from_iter(usage.gaps.iter().map(|gap| format!("gap {}", gap.text)));
    if session.options.json {
        say!("{}", render::json(&usage));
    } else if options.csv {
        // `say` ends the last row.
        say!("{}", usage.to_csv(options.by_day).trim_end_matches('\n'));
        confirm::warn(&gaps);
    } else {
        let (table, warnings) = (table(&usage, options.by_day), render::warnings(&gaps));
        say!("{table}\n{}{warnings}", coverage(&usage));
    }
    Ok(())
}

/// What the figures cover.
fn coverage(usage: &Usage) -> String {
    let mut text = format!("{} in UTC; storage is in byte-hours", usage.period);
    // Times sort as text, and a period before each of its times.
    if let Some(since) = usage
        .storage_counted_since
        .as_ref()
        .filter(|it| **it > usage.period)
    {
        text += &format!("; it was first measured at {}", render::time(since));
    }
    if !usage.is_final {
        let storage = usage.storage_counted_until.as_deref();
        text += &format!(
            "\nnot final: traffic is counted until {}, and storage {}",
            render::time(&usage.traffic_counted_until),
            storage.map_or("not yet".into(), |time| format!(
                "until {}",
                render::time(time)
            ))
        );
    }
    text
}

fn table(usage: &Usage, by_day: bool) -> String {
    let columns = [
        Left("TENANT", 12),
        Left("PERIOD", 7),
        Right("PROVISIONED", 11),
        Right("STORED", 10),
        Right("SNAPSHOTS", 10),
        Right("TRASH", 10),
        Right("READ", 9),
        Right("WRITTEN", 9),
        Right("GET", 5),
        Right("HEAD", 5),
        Right("PUT", 5),
        Right("LIST", 5),
        Right("DELETE", 6),
        Right("OTHER", 5),
    ];
    let row = |name: &str, period: &str, used: &UsageFigures| {
        let (hours, requests) = (|bytes| format!("{}-h", ByteCount(bytes)), &used.requests);
        [
            name.to_owned(),
            period.to_owned(),
            hours(used.provisioned_byte_hours),
            hours(used.stored_byte_hours),
            hours(used.snapshot_byte_hours),
            hours(used.trash_byte_hours),
            ByteCount(used.read_bytes).to_string(),
            ByteCount(used.written_bytes).to_string(),
            requests.get.to_string(),
            requests.head.to_string(),
            requests.put.to_string(),
            requests.list.to_string(),
            requests.delete.to_string(),
            requests.other.to_string(),
        ]
    };
    let mut rows = Vec::new();
    for tenant in &usage.tenants {
        let name = match tenant.deleted {
            true => format!("{} (deleted)", tenant.name),
            false => tenant.name.clone(),
        };
        match by_day {
            true => rows.extend(tenant.days.iter().map(|it| row(&name, &it.day, &it.total))),
            false => rows.push(row(&name, &usage.period, &tenant.total)),
        }
    }
    render::table(columns, rows)
}
