//! Stories about cores and drivers, told on fakes of the ports.

mod arrivals;
mod background;
mod comparison;
mod disk;
mod driver;
mod feed;
mod findings;
mod member;
mod network;
mod read_cache;
mod records;
mod scrub;
mod seal;
mod space;
mod write;
