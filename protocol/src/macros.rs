//! Trait implementations that many small types share.

/// Implements `Display` or `Debug` with one format string; the closure's parameter is the value.
macro_rules! impl_fmt {
    ($trait:ident for $name:ty, |$this:pat_param| $($format:tt)+) => {
        impl std::fmt::$trait for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let $this = self;
                write!(f, $($format)+)
            }
        }
    };
}

/// Gives an enum without fields a `name` method.
macro_rules! impl_name {
    ($name:ident { $($variant:ident => $text:literal),+ $(,)? }) => {
        impl $name {
            /// The value's name on the command line, in policies, in JSON and in logs.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

/// Like `impl_name!`, with a `Display` that writes the name.
macro_rules! impl_names {
    ($name:ident $names:tt) => {
        impl_name!($name $names);
        impl_fmt!(Display for $name, |this| "{}", this.name());
    };
}

/// Implements `Wire` for a newtype that is encoded as its field; the closure validates the decoded field.
macro_rules! wire_newtype {
    ($name:ident, |$field:ident: $type:ty| $validated:expr) => {
        impl $crate::base::wire::Wire for $name {
            fn put(&self, w: &mut $crate::base::wire::Writer) {
                <$type as $crate::base::wire::Wire>::put(&self.0, w);
            }
            fn take(r: &mut $crate::base::wire::Reader<'_>) -> Result<Self, $crate::base::wire::WireError> {
                let $field = <$type as $crate::base::wire::Wire>::take(r)?;
                $validated
            }
        }
    };
}

/// Implements `Wire` for a struct that gained fields after its release. Each added field is encoded first, after its
/// marker byte, and is omitted while it has its default value, so older values keep their encoding. The first ordinary
/// field must begin with a length, whose first byte is never as large as a marker.
macro_rules! wire_extended {
    ($name:ident { $($marker:literal => $extension:ident),+; $($field:ident),* }) => {
        impl $crate::base::wire::Wire for $name {
            fn put(&self, w: &mut $crate::base::wire::Writer) {
                $($crate::base::wire::put_extension($marker, &self.$extension, w);)+
                $($crate::base::wire::Wire::put(&self.$field, w);)*
            }
            fn take(r: &mut $crate::base::wire::Reader<'_>) -> Result<Self, $crate::base::wire::WireError> {
                Ok(Self {
                    $($extension: $crate::base::wire::take_extension($marker, r)?,)+
                    $($field: $crate::base::wire::Wire::take(r)?),*
                })
            }
        }
    };
}
