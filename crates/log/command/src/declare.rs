//! The macro that turns the table of commands in `lib.rs` into code, and the traits that each command implements.
//!
//! A row of the table has the tag of a command in the log, its name, its type and the type of its answer. From the
//! rows, the macro generates the enums `Command` and `Outcome`, the encoding of `Command`, and the link from each
//! command to its answer. A caller that proposes a command thus gets an answer of the right type, and no list must be
//! kept in step by hand.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use crate::{Command, Outcome};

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

/// The size of a command or of a part of one.
pub(crate) trait EstimatedSize {
    /// The approximate size of the fields in bytes, for flow control. The default suits a few small fields.
    fn bytes(&self) -> usize {
        0
    }
}

macro_rules! commands {
    ($($(#[$answer_doc:meta])* $tag:literal $name:literal $command:ident -> $answer:ty;)*) => {
        /// One request to change the state of a shard.
        #[derive(Clone, Debug, PartialEq, Eq, daybook_types::SendSync)]
        pub enum Command {
            $($command($command),)*
        }

        /// What apply decided about a command. The variant has the name of the command.
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, daybook_types::SendSync)]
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
                    $(Self::$command(command) => HEAD_BYTES + declare::EstimatedSize::bytes(command),)*
                }
            }
        }

        /// The tag, the length of the fields, and the fields (`docs/formats/entry.md`).
        impl daybook_types::codec::Codec for Command {
            fn write(&self, out: &mut daybook_types::codec::Writer) {
                match self {
                    $(Self::$command(command) => {
                        out.u8($tag);
                        out.sized(|out| out.put(command));
                    })*
                }
            }

            // A tag that is used twice does not compile.
            #[deny(unreachable_patterns)]
            fn read(from: &mut daybook_types::codec::Reader) -> Result<Self, daybook_types::codec::DecodeError> {
                let tag = from.u8()?;
                let mut body = daybook_types::codec::Reader::new(from.slice()?);
                let command = match tag {
                    $($tag => Self::$command(body.get()?),)*
                    _ => return Err(daybook_types::codec::DecodeError::UnknownTag { tag }),
                };
                body.expect_end()?;
                Ok(command)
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
