//! An NBD server over the block port.
