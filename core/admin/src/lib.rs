//! The typed admin client that the CLI and other front ends share.
