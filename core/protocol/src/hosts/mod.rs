//! How hosts prove who they are beyond CHAP: TLS, certificates and NVMe secrets. Feature level 24.

mod certificates;
mod logins;
mod nvme_key;
mod tls_demand;

pub use self::certificates::*;
pub use self::logins::*;
pub use self::nvme_key::*;
pub use self::tls_demand::*;
