//! Objects over rows and ranges of a virtual disk.
