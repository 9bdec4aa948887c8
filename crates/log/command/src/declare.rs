//! What a command consists of, and the macro that derives `Command` and `Outcome` from the table in `lib.rs`.

use crate::{Command, Outcome};
use daybook_codec::{DecodeError, Reader, Writer};

/// A command together with the type of its answer.
pub trait Proposable: Into<Command> + Send + 'static {
    /// What apply decides about this command.
    type Answer: Send;

    /// The answer in `outcome`, or `None` if the outcome belongs to another kind of command.
    fn answer(outcome: Outcome) -> Option<Self::Answer>;
}

/// For proposals that mix several kinds of commands.
impl Proposable for Command {
    type Answer = Outcome;

    fn answer(outcome: Outcome) -> Option<Outcome> {
        Some(outcome)
    }
}

/// The fields of a command on disk (`docs/formats/entry.md`).
pub(crate) trait Body: Sized {
    /// The approximate size of the fields in bytes, for flow control. The default suits a few small fields.
    fn bytes(&self) -> usize {
        0
    }

    fn write(&self, out: &mut Writer);

    fn read(from: &mut Reader) -> Result<Self, DecodeError>;
}

macro_rules! commands {
    ($($(#[$answer_doc:meta])* $tag:literal $name:literal $command:ident -> $answer:ty;)*) => {
        /// One request to change the state of a shard.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Command {
            $($command($command),)*
        }

        /// What apply decided about a command. The variant has the name of the command.
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum Outcome {
            $($(#[$answer_doc])* $command($answer),)*
        }

        impl Command {
            /// The names of all commands.
            pub const NAMES: &[&str] = &[$($name),*];

            /// The name in logs and in `daybook log dump`.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$command(_) => $name,)*
                }
            }

            /// The approximate size of the command in an entry and in memory, in bytes.
            pub fn bytes(&self) -> usize {
                const HEAD_BYTES: usize = 25;
                match self {
                    $(Self::$command(command) => HEAD_BYTES + declare::Body::bytes(command),)*
                }
            }

            fn write(&self, out: &mut daybook_codec::Writer) {
                match self {
                    $(Self::$command(command) => {
                        out.u8($tag);
                        out.sized(|out| declare::Body::write(command, out));
                    })*
                }
            }

            // A tag that is used twice does not compile.
            #[deny(unreachable_patterns)]
            fn read(tag: u8, body: bytes::Bytes) -> Result<Self, DecodeError> {
                let from = &mut daybook_codec::Reader::new(body);
                let command = match tag {
                    $($tag => Self::$command(declare::Body::read(from)?),)*
                    _ => return Err(DecodeError::UnknownTag { tag }),
                };
                if from.is_at_end() { Ok(command) } else { Err(DecodeError::Malformed) }
            }
        }

        $(
            impl From<$command> for Command {
                fn from(command: $command) -> Self {
                    Self::$command(command)
                }
            }

            impl Proposable for $command {
                type Answer = $answer;

                fn answer(outcome: Outcome) -> Option<$answer> {
                    match outcome {
                        Outcome::$command(answer) => Some(answer),
                        _ => None,
                    }
                }
            }
        )*
    };
}

pub(crate) use commands;
