//! Enums whose variants have names on command lines and in reports.

/// Declares such an enum with a list of its variants, their names, and the variant of a name.
#[macro_export]
macro_rules! named {
    ($(#[$doc:meta])+ enum $type:ident; $($(#[$about:meta])+ $variant:ident = $name:literal,)+) => {
        $(#[$doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type {
            $($(#[$about])+ $variant,)+
        }

        impl $type {
            /// All variants, in the order of their declaration.
            pub const ALL: &'static [$type] = &[$($type::$variant,)+];

            /// The name on command lines, in scripts and in reports.
            pub fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)+
                }
            }

            /// The variant with this name.
            pub fn named(name: &str) -> Option<$type> {
                $type::ALL.iter().copied().find(|it| it.name() == name)
            }
        }
    };
}
