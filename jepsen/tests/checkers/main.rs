//! Tests of the crate's public interface: history formats, checkers and the `check` command.

mod block_history;
mod check_command;
mod corrupt_reads;
mod foreign_histories;
mod history_forms;
mod share;
mod workloads;
