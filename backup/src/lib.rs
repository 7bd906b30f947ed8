//! Backups of snapshots in a directory or an S3 bucket.
