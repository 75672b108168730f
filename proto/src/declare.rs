//! The macros with which [`crate::convert`] declares a message once for both directions.
//!
//! Each direction takes one side apart and builds the other without `..`, so a field or a variant that is missing from
//! a declaration is a compile error.

/// `From` and `TryFrom` between structs of the core and messages of `v1`.
///
/// ```text
/// messages! {
///     Job => Job {
///         service,                       // the same name on both sides; the types choose the conversion
///         time_left as time_left_ms,     // another name on the wire
///         evidence: DOCUMENT,            // other limits, or another codec
///         token as generation & intent,  // several fields on the wire
///     };
/// }
/// ```
///
/// After the fields, in this order: `wire_only(a, b)` are written as their defaults and not read, `core_only(c)` is not
/// written and read as its default, `upgrade(function)` completes an older message before it is decoded, and
/// `check(function)` can refuse the decoded value as a whole.
macro_rules! messages {
    ($(
        $core:ident => $message:ident { $($field:ident $(as $($wire:ident)&+)? $(: $codec:expr)?),* $(,)? }
        $(wire_only($($wire_only:ident),+))? $(core_only($($core_only:ident),+))?
        $(upgrade($upgrade:expr))? $(check($check:expr))?;
    )+) => {$(
        impl Field<v1::$message> for $core {
            const IS_MESSAGE: bool = true;

            fn to_wire(&self) -> v1::$message {
                let Self { $($field,)* $($($core_only: _,)+)? } = self;
                encode_fields!([$message] [$($($wire_only)+)?] $($field [$(($($wire)+))? ($field)] [$($codec)?])*)
            }

            fn from_wire(wire: v1::$message, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                $(let wire = $upgrade(wire);)?
                let decoded = decode_fields!(
                    wire, at, [$message] [Self] [$($($core_only)+)?] $($field [$(($($wire)+))? ($field)] [$($codec)?])*
                );
                $($check(&decoded, at)?;)?
                Ok(decoded)
            }
        }

        standalone!($core => $message);
    )+};
}

/// Conversions between enums of the core and oneofs of `v1`.
///
/// ```text
/// oneofs! {
///     WorkState => work_state::State in WorkState.state {  // `in`: the message holds nothing but this oneof
///         Waiting,                         // the member is `Nothing`
///         Failed(reason: COMPOSED),        // the member is the variant's only field; `0` for a tuple variant
///         Backoff { until, reason },       // the member is a message of its own name, with fields as in `messages!`
///         Asked as Sent { at } in Notification,  // another name for the member, and for its message
///     };
/// }
/// ```
///
/// `paths(...)` before the variants chooses another form of [`crate::path::PathStyle`].
macro_rules! oneofs {
    ($(
        $core:ident => $module:ident::$oneof:ident $(in $holder:ident.$held:ident)? $(paths($paths:expr))? {$(
            $variant:ident $(as $member:ident)?
            $(($only:tt $(: $only_codec:expr)?))?
            $({ $($field:ident $(as $($wire:ident)&+)? $(: $codec:expr)?),* $(,)? } $(in $message:ident)?)?
        ),+ $(,)?};
    )+) => {$(
        impl Field<Option<v1::$module::$oneof>> for $core {
            fn to_wire(&self) -> Option<v1::$module::$oneof> {
                Some(match self {$(
                    Self::$variant { $($only: only)? $($($field),*)? } => member!(
                        $module::$oneof [$($member)? $variant] encode_member!(
                            [$($($message)?)? $($member)? $variant]
                            $((only, $only, [$($only_codec)?]))?
                            $({ $($field [$(($($wire)+))? ($field)] [$($codec)?])* })?
                        )
                    ),
                )+})
            }

            #[allow(clippy::init_numbered_fields, reason = "one form serves tuple variants and the others")]
            fn from_wire(wire: Option<v1::$module::$oneof>, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                let paths = first!($($paths,)? crate::path::PathStyle::Member,);
                Ok(match crate::codec::required(wire, at)? {$(
                    member!($module::$oneof [$($member)? $variant] wire) => decode_member!(
                        wire,
                        at.member(paths, name!($($member)? $variant), name!($($($message)?)? $($member)? $variant)),
                        $variant [$($($message)?)? $($member)? $variant]
                        $(($only, [$($only_codec)?]))?
                        $({ $($field [$(($($wire)+))? ($field)] [$($codec)?])* })?
                    ),
                )+})
            }
        }

        holder!($core $(in $holder.$held)?);
    )+};
}

/// Enums whose members correspond one to one; the wire's unspecified member is refused.
macro_rules! enums {
    ($($wire:path, $name:literal => $core:path { $($member:ident),+ })+) => {
        $(impl From<$core> for $wire {
            fn from(value: $core) -> Self {
                match value {
                    $(<$core>::$member => Self::$member,)+
                }
            }
        }

        impl TryFrom<$wire> for $core {
            type Error = crate::error::DecodeError;

            fn try_from(wire: $wire) -> Result<Self, Self::Error> {
                match wire {
                    <$wire>::Unspecified => Err(crate::error::DecodeError::new($name, "", "is unspecified")),
                    $(<$wire>::$member => Ok(Self::$member),)+
                }
            }
        }

        impl crate::codec::Field<i32> for $core {
            fn to_wire(&self) -> i32 {
                <$wire>::from(*self).into()
            }

            fn from_wire(wire: i32, at: crate::path::FieldPath<'_>, _: crate::codec::Limits) -> crate::error::Decoded<Self> {
                Self::try_from(crate::codec::decode_enum::<$wire>(wire, at)?).map_err(|error| at.wrap_error(error))
            }
        })+
    };
}

/// An enum of two members that is a `bool` on the wire.
macro_rules! flag {
    ($core:ident { false => $no:ident, true => $yes:ident }) => {
        impl Field<bool> for $core {
            fn to_wire(&self) -> bool {
                match self {
                    Self::$no => false,
                    Self::$yes => true,
                }
            }

            fn from_wire(wire: bool, _: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                Ok(if wire { Self::$yes } else { Self::$no })
            }
        }
    };
}

/// Lets messages whose `From` and `TryFrom` are written by hand stand in a declaration.
macro_rules! by_hand {
    ($($core:ident => $message:ident),+ $(,)?) => {$(
        impl Field<v1::$message> for $core {
            const IS_MESSAGE: bool = true;

            fn to_wire(&self) -> v1::$message {
                self.into()
            }

            fn from_wire(wire: v1::$message, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
                Self::try_from(wire).map_err(|error| at.wrap_error(error))
            }
        }

        required!($core => $message);
    )+};
}

/// `From` by value beside the one by reference.
macro_rules! by_value {
    ($($core:ty => $wire:ty),+ $(,)?) => {
        $(impl From<$core> for $wire {
            fn from(value: $core) -> Self {
                Self::from(&value)
            }
        })+
    };
}

/// The public conversions of a type that is a [`crate::codec::Field`] as a message.
macro_rules! standalone {
    ($core:ident => $message:ident) => {
        impl From<&$core> for v1::$message {
            fn from(value: &$core) -> Self {
                value.to_wire()
            }
        }

        impl TryFrom<v1::$message> for $core {
            type Error = crate::error::DecodeError;

            fn try_from(wire: v1::$message) -> Decoded<Self> {
                Self::from_wire(wire, FieldPath::Message(stringify!($message)), PLAIN)
            }
        }

        by_value!($core => v1::$message);
        required!($core => $message);
    };
}

// The rest serves the macros above. A list in brackets holds alternatives: the first that was given is used.

/// Protobuf makes every message optional; one that is not optional in the core must be present.
macro_rules! required {
    ($core:ident => $message:ident) => {
        impl Field<Option<v1::$message>> for $core {
            fn to_wire(&self) -> Option<v1::$message> {
                Some(self.to_wire())
            }

            fn from_wire(wire: Option<v1::$message>, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
                Self::from_wire(crate::codec::required(wire, at)?, at, limits)
            }
        }
    };
}

macro_rules! holder {
    ($core:ident) => {};
    ($core:ident in $message:ident.$field:ident) => {
        impl Field<v1::$message> for $core {
            const IS_MESSAGE: bool = true;

            fn to_wire(&self) -> v1::$message {
                v1::$message { $field: self.to_wire() }
            }

            fn from_wire(wire: v1::$message, at: FieldPath<'_>, limits: Limits) -> Decoded<Self> {
                Self::from_wire(wire.$field, at.field(stringify!($field)), limits)
            }
        }

        standalone!($core => $message);
    };
}

macro_rules! encode_fields {
    (
        [$message:ident $($_m:ident)*] [$($wire_only:ident)*]
        $($field:ident [($($wire:ident)+) $($_w:tt)?] [$($codec:expr)?])*
    ) => {{
        let ($(group!($($wire)+),)*) = ($(Codec::encode(first!($($codec,)? PLAIN,), $field),)*);
        v1::$message { $($($wire,)+)* $($wire_only: Default::default(),)* }
    }};
}

macro_rules! decode_fields {
    (
        $from:ident, $at:ident, [$message:ident $($_m:ident)*] [$($core:tt)+] [$($core_only:ident)*]
        $($field:ident [($($wire:ident)+) $($_w:tt)?] [$($codec:expr)?])*
    ) => {{
        // `encode_fields!` has checked that no field is left out.
        let v1::$message { $($($wire,)+)* .. } = $from;
        $($core)+ {
            $($field: Codec::decode(first!($($codec,)? PLAIN,), group!($($wire)+), $at.field(name!($($wire)+)))?,)*
            $($core_only: Default::default(),)*
        }
    }};
}

macro_rules! encode_member {
    ($message:tt) => {
        v1::Nothing {}
    };
    ($message:tt ($value:ident, $only:tt, [$($codec:expr)?])) => {
        Codec::encode(first!($($codec,)? PLAIN,), $value)
    };
    ($message:tt { $($fields:tt)* }) => {
        encode_fields!($message [] $($fields)*)
    };
}

macro_rules! decode_member {
    ($wire:ident, $at:expr, $variant:ident $message:tt) => {{
        let v1::Nothing {} = $wire;
        Self::$variant
    }};
    ($wire:ident, $at:expr, $variant:ident $message:tt ($only:tt, [$($codec:expr)?])) => {
        Self::$variant { $only: Codec::decode(first!($($codec,)? PLAIN,), $wire, $at)? }
    };
    ($wire:ident, $at:expr, $variant:ident $message:tt { $($fields:tt)* }) => {{
        let at = $at;
        decode_fields!($wire, at, $message [Self::$variant] [] $($fields)*)
    }};
}

macro_rules! member {
    ($module:ident::$oneof:ident [$member:ident $($_m:ident)?] $($content:tt)+) => {
        v1::$module::$oneof::$member($($content)+)
    };
}

macro_rules! group {
    ($one:ident) => { $one };
    ($($several:ident)+) => { ($($several),+) };
}

macro_rules! first {
    ($first:expr, $($_rest:expr,)*) => {
        $first
    };
}

macro_rules! name {
    ($first:ident $($_rest:ident)*) => {
        stringify!($first)
    };
}
