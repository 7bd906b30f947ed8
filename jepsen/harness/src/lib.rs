//! Runs clusters of real processes for Jepsen-style tests.
