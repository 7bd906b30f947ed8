//! Groups of replicas on disks that crash and a network in memory, in virtual time.

mod damage;
mod failover;
mod golden;
mod groups;
mod healing;
mod levels;
mod logs;
mod quiesce;
mod registrations;
mod rejoin;
mod replacing;
mod reserve;
mod runtime;
mod state_repair;
mod states;
mod transfers;
mod world;
