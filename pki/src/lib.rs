//! The cluster's certificate authority, and the files that hold its certificates and keys.
