//! The HTTP server of a node: the REST API, metrics and the web UI.
