//! Tables of figures that the simulator drives to extremes: each with its least, usual and greatest value.
//!
//! Invariant: what is chosen passes the check.

macro_rules! knobs {
    (pub struct $knobs:ident: $(
        $(#[doc = $doc:literal])*
        $name:ident: $kind:ty = [$least:expr, $usual:expr, $most:expr];
    )*) => {
        /// The figures.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct $knobs {
            $($(#[doc = $doc])* pub $name: $kind,)*
        }

        impl $knobs {
            /// As usual.
            pub const USUAL: Self = Self { $($name: $usual,)* };

            /// Each figure is at its least, as usual, or at its most, as `choose` answers 0, 1 or 2.
            #[must_use]
            pub fn chosen(mut choose: impl FnMut() -> usize) -> Self {
                Self { $($name: [$least, $usual, $most][choose()],)* }
            }

            fn check_each(&self) -> Result<(), String> {
                $(if !($least..=$most).contains(&self.$name) {
                    let (name, value) = (stringify!($name), self.$name);
                    return Err(format!("{name}: {value} is not within {} to {}", $least, $most));
                })*
                Ok(())
            }
        }

        impl Default for $knobs {
            fn default() -> Self {
                Self::USUAL
            }
        }
    };
}

pub(crate) use knobs;
