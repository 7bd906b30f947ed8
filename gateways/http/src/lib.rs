//! The HTTP server of the object gateways.
