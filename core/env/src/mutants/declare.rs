//! The macro that declares the catalogue of mutants.

macro_rules! catalogue {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal,)+) => {
        /// The catalogue.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl Mutant {
            /// Every mutant, in the catalogue's order.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$variant,)+];

            /// The name used on command lines and in tables.
            #[must_use]
            pub fn name(self) -> &'static str {
                const NAMES: &[&str] = &[$($name,)+];
                NAMES[self as usize]
            }

            /// What goes wrong with it, in a sentence.
            #[must_use]
            pub fn description(self) -> &'static str {
                // A table: the optimizer takes a minute over a `match` with a call in each arm.
                const DESCRIPTIONS: &[&str] = &[$(concat!($($doc),+),)+];
                DESCRIPTIONS[self as usize].trim_ascii()
            }
        }
    };
}

pub(super) use catalogue;
