//! `hedgerow-sim measure`: prints the figures of [`hedgerow_sim::measures`], one line for each row.

use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use hedgerow_sim::failure::FailureKind;
use hedgerow_sim::measures::{self, Row};
use serde_json::{Map, Value};

use crate::cost::MeasureCost;
use crate::out::say;
use crate::steady::MeasureSteady;

/// Three copies need a spare node, and the links of a world grow with the square of its nodes.
const NODES: std::ops::RangeInclusive<i64> = 4..=1_000;

/// `hedgerow-sim measure`
#[derive(Args, Debug)]
pub(crate) struct Measure {
    #[command(subcommand)]
    what: What,
    /// The seed of the world
    #[arg(long, global = true, default_value_t = 1)]
    seed: u32,
    /// Print each row as a JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Allocations, task polls, RPCs, disk calls and bytes, and instructions of one operation
    Cost(MeasureCost),
    /// Drive bytes, calls and map rows for random writes of 4 KiB to a disk that is full and aged
    Steady(MeasureSteady),
    /// Rebuild time after the loss of one node, with the same data on each node and 1 MB/s disks
    Rebuild {
        /// The sizes of the clusters
        #[arg(long, value_delimiter = ',', default_value = "5,15,50", value_parser = value_parser!(u16).range(NODES))]
        nodes: Vec<u16>,
        /// Containers on each node, with 128 KiB in each
        #[arg(long, default_value_t = 96, value_parser = value_parser!(u32).range(1..=1_024))]
        containers: u32,
    },
    /// Time to form, idle messages a second of each node, and time to heal a lost node
    Idle {
        /// The sizes of the clusters
        #[arg(long, value_delimiter = ',', default_value = "30,300", value_parser = value_parser!(u16).range(NODES))]
        nodes: Vec<u16>,
    },
    /// Write latency, local reads and the stall when a site is lost, in three sites that are 2, 20
    /// and 30 ms apart
    Sites {
        /// The sites that the client is in
        #[arg(long, value_delimiter = ',', default_value = "0,1,2", value_parser = value_parser!(u16).range(0..=2))]
        clients: Vec<u16>,
    },
    /// Read latency with and without hedging by member, when the nearest member is sometimes slow
    Hedging {
        /// Percent of that member's disk calls that take a hundred times as long
        #[arg(long, value_delimiter = ',', default_value = "0,2,10", value_parser = value_parser!(u16).range(0..=100))]
        slow: Vec<u16>,
    },
    /// Read latency from the cluster and from the client cache, also after a kill of the proxy
    Cache {
        /// Round trips between the proxy and the other nodes, in microseconds
        #[arg(long, value_delimiter = ',', default_value = "200,2000,4000", value_parser = value_parser!(u16).range(2..=60_000))]
        round_trip: Vec<u16>,
    },
    /// The stall of a write when its shard's leader is killed, and when it hangs
    Stalls {
        /// Runs of each kind
        #[arg(long, default_value_t = 15, value_parser = value_parser!(u32).range(1..=1_000))]
        runs: u32,
    },
}

impl Measure {
    pub(crate) fn run(&self) -> ExitCode {
        let seed = u64::from(self.seed);
        let each = |values: &[u16], measure: &dyn Fn(u16) -> Result<Row, String>| {
            (values.iter()).try_for_each(|value| measure(*value).map(|row| self.print(&row)))
        };
        let measured = match &self.what {
            What::Cost(cost) => return cost.run(seed, self.json),
            What::Steady(steady) => (steady.measure(seed))
                .map(|row| self.print(&row))
                .map_err(|error| format!("{error:#}")),
            What::Rebuild { nodes, containers } => {
                each(nodes, &|nodes| measures::rebuild(seed, nodes, *containers))
            }
            What::Idle { nodes } => each(nodes, &|nodes| measures::idle(seed, nodes)),
            What::Sites { clients } => each(clients, &|site| measures::site(seed, site)),
            What::Hedging { slow } => [false, true].into_iter().try_for_each(|by_member| {
                each(slow, &|slow| measures::hedging(seed, slow, by_member))
            }),
            What::Cache { round_trip } => each(round_trip, &|us| measures::cache(seed, us)),
            What::Stalls { runs } => {
                measures::leader_stalls(seed..seed + u64::from(*runs)).map(|row| self.print(&row))
            }
        };
        let Err(error) = measured else {
            return ExitCode::SUCCESS;
        };
        eprintln!("hedgerow-sim: not measured: {error}");
        ExitCode::from(FailureKind::Liveness.exit_code())
    }

    fn print(&self, row: &Row) {
        let rounded = (row.iter()).map(|(name, value)| (*name, (value * 10.0).round() / 10.0));
        if self.json {
            let fields = rounded.map(|(name, value)| (name.to_owned(), Value::from(value)));
            say!("{}", Value::Object(fields.collect::<Map<_, _>>()));
        } else {
            let fields = rounded.map(|(name, value)| format!("{name}={value}"));
            say!("{}", fields.collect::<Vec<_>>().join(" "));
        }
    }
}
