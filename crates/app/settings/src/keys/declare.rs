//! The macro that turns the table of keys into the type `Settings` and the list `KEYS`.
//!
//! The table is in `keys.rs`, and has one row for each setting of the server, in the form `name: Type = "default" in
//! MIN..=MAX;` with an optional range. Each row becomes a typed field, such as `settings.kafka.listen`, and a
//! `KeyInfo`, with which text is validated and the reference is printed. The suffix `for sql_process` marks a key or a
//! section that the server passes to its child process for SQL. On a key, a comma precedes the suffix.

macro_rules! settings {
    (
        root { $( $(#[doc = $root_doc:literal])+ $root:ident: $root_type:ty = $root_default:literal $(, for $root_user:ident)?; )+ }
        $(
            $(#[doc = $section_doc:literal])+
            $section:ident: $section_type:ident $(for $section_user:ident)? {
                $( $(#[doc = $doc:literal])+ $key:ident: $type:ty = $default:literal $(in $min:literal ..= $max:literal)? $(, for $user:ident)?; )+
            }
        )+
    ) => {
        /// The effective configuration.
        #[derive(Clone, Debug)]
        pub struct Settings {
            $( $(#[doc = $root_doc])+ pub $root: $root_type, )+
            $( $(#[doc = $section_doc])+ pub $section: $section_type, )+
            /// The issuers of JSON Web Tokens, other than that of `security.jwks`.
            pub issuers: Vec<$crate::IssuerSettings>,
            /// One for each key, in the order of the table.
            pub(crate) entries: Vec<Entry>,
        }

        $(
            $(#[doc = $section_doc])+
            #[derive(Clone, Debug)]
            pub struct $section_type {
                $( $(#[doc = $doc])+ pub $key: $type, )+
            }

            impl $section_type {
                const IS_FOR_SQL_PROCESS: bool = is_for_sql_process!($($section_user)?);
            }
        )+

        /// All keys.
        pub(crate) const KEYS: &[KeyInfo] = &[
            $( KeyInfo {
                name: stringify!($root),
                default: $root_default,
                accepted: || accepted::<$root_type>(None),
                meaning: concat!($($root_doc, "\n"),+),
                is_for_sql_process: is_for_sql_process!($($root_user)?),
                is_bare: <$root_type as SettingValue>::IS_BARE,
                normalise: |text| read::<$root_type>(text, None).map(|value| value.print()),
            }, )+
            $( $( KeyInfo {
                name: concat!(stringify!($section), ".", stringify!($key)),
                default: $default,
                accepted: || accepted::<$type>(range!($($min, $max)?)),
                meaning: concat!($($doc, "\n"),+),
                is_for_sql_process: <$section_type>::IS_FOR_SQL_PROCESS || is_for_sql_process!($($user)?),
                is_bare: <$type as SettingValue>::IS_BARE,
                normalise: |text| read::<$type>(text, range!($($min, $max)?)).map(|value| value.print()),
            }, )+ )+
        ];

        impl Settings {
            /// `entries` has one entry for each of `KEYS`, in their order, each accepted by its key.
            pub(crate) fn from_entries(entries: Vec<Entry>) -> Option<Self> {
                let mut values = entries.iter().map(|entry| entry.value.as_str());
                $( let $root = <$root_type as SettingValue>::read(values.next()?)?; )+
                $( let $section = $section_type {
                    $( $key: <$type as SettingValue>::read(values.next()?)?, )+
                }; )+
                Some(Self { $( $root, )+ $( $section, )+ issuers: Vec::new(), entries })
            }
        }
    };
}

macro_rules! range {
    () => {
        None
    };
    ($min:literal, $max:literal) => {
        Some(($min, $max))
    };
}

macro_rules! is_for_sql_process {
    () => {
        false
    };
    (sql_process) => {
        true
    };
}
