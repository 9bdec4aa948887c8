//! The table that declares the requests to a process.
//!
//! One row gives the arguments of a request, the type of its answer, and its handler. The caller and the handler get
//! their types from that row, so they cannot disagree about a message.

use std::marker::PhantomData;

/// A request, with the types that its row declares. `Next` is what the caller may send afterwards.
#[derive(Debug)]
pub struct Call<Request, Answer, Next = Once> {
    pub request: Request,
    types: PhantomData<fn(Next) -> Answer>,
}

/// Marks a request that has one answer, and no further messages.
#[derive(Debug)]
pub enum Once {}

impl<Request, Answer, Next> Call<Request, Answer, Next> {
    /// Use the functions of a table instead, because they set the types.
    pub fn new(request: Request) -> Self {
        Self { request, types: PhantomData }
    }
}

/// Declares a table of requests. A row has one of two forms:
///
/// ```text
/// Variant fn name(argument: Type) -> Answer = handler;
/// Variant fn name(argument: Type) -> Answer as stream receiving Next = handler;
/// ```
///
/// In the first form, the handler's value is the answer. In the second, the handler gets `stream`, on which it sends
/// any number of answers and receives the caller's further messages. If a handler fails, the connection is closed.
///
/// `Table::name(argument)` returns the [`Call`], and `Table::answer` runs the handler of a received request. The head
/// of the table selects the transport, and names the value that all handlers can use:
///
/// | Head | Transport |
/// |---|---|
/// | `enum Table; context: Type;` | A [`Link`](crate::ipc::Link). Handlers block. |
/// | `enum Table, enum Answer; impl Client; context: Type;` | `Client::query`, which can stay within the process. Each row becomes a method of `Client`. |
#[macro_export]
macro_rules! requests {
    ($(#[$doc:meta])* $vis:vis enum $table:ident; $context:ident: $context_type:ty; $($rows:tt)*) => {
        $crate::ipc::requests!(@enum $(#[$doc])* $vis $table; $($rows)*);
        $crate::ipc::requests!(@table $vis $table; $context: $context_type; $($rows)*);
    };

    (
        $(#[$table_doc:meta])* $table_vis:vis enum $table:ident, enum $answers:ident;
        impl $client:ty;
        $context:ident: $context_type:ty;
        $($(#[$doc:meta])* $variant:ident $vis:vis fn $name:ident($($argument:ident: $type:ty),*) -> $answer:ty = $handler:expr;)*
    ) => {
        $crate::ipc::requests!(
            @enum $(#[$table_doc])* #[derive(Debug)] $table_vis $table;
            $($variant fn $name($($argument: $type),*) -> $answer = $handler;)*
        );

        /// The answer to the request with the same name.
        #[derive(Debug, serde::Serialize, serde::Deserialize)]
        $table_vis enum $answers {
            $($variant($answer),)*
        }

        impl $table {
            pub(crate) fn answer(self, $context: $context_type) -> $answers {
                match self {
                    $(Self::$variant($($argument),*) => $answers::$variant($handler),)*
                }
            }
        }

        impl $client {
            $($(#[$doc])* $vis fn $name(&self, $($argument: $type),*) -> $answer {
                match self.query($table::$variant($($argument),*)) {
                    $answers::$variant(answer) => answer,
                    _ => unreachable!("a request has the answer of its own kind"),
                }
            })*
        }
    };

    (
        @enum $(#[$table_doc:meta])* $vis:vis $table:ident;
        $($(#[$doc:meta])* $variant:ident fn $name:ident($($argument:ident: $type:ty),*)
            -> $answer:ty $(as $stream:ident receiving $next:ty)? = $handler:expr;)*
    ) => {
        $(#[$table_doc])*
        #[derive(serde::Serialize, serde::Deserialize)]
        $vis enum $table {
            $($variant($($type),*),)*
        }
    };

    (
        @table $vis:vis $table:ident;
        $context:ident: $context_type:ty;
        $($(#[$doc:meta])* $variant:ident fn $name:ident($($argument:ident: $type:ty),*)
            -> $answer:ty $(as $stream:ident receiving $next:ty)? = $handler:expr;)*
    ) => {
        impl $table {
            $($(#[$doc])* $vis fn $name($($argument: $type),*) -> $crate::ipc::Call<$table, $answer $(, $next)?> {
                $crate::ipc::Call::new($table::$variant($($argument),*))
            })*

            /// Runs the handler of `request`. Returns the connection unless a stream has taken it.
            $vis fn answer(
                request: $table,
                $context: $context_type,
                connection: $crate::ipc::Channel,
            ) -> std::io::Result<Option<$crate::ipc::Channel>> {
                match request {
                    $($table::$variant($($argument),*) => {
                        $crate::ipc::requests!(@reply connection $answer $(as $stream $next)? = $handler)
                    })*
                }
            }
        }
    };

    (@reply $connection:ident $answer:ty = $handler:expr) => {{
        let answer: $answer = $handler;
        $connection.reply(&answer).map(Some)
    }};

    (@reply $connection:ident $answer:ty as $stream:ident $next:ty = $handler:expr) => {{
        let $stream = $connection.into_stream::<$answer, $next>();
        $handler.map(|()| None)
    }};
}
