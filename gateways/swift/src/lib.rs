//! The Swift gateway.
