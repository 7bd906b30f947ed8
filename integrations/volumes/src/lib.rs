//! Volume drivers.
