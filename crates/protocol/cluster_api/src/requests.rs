//! The table of all requests that one member can send to another, each with the types of its messages.
//! `proto/peer.proto` defines their bytes, and `dispatch.rs` has the handlers.
//!
//! The caller and the handler get their message types from the same row, so they cannot disagree about a message.

use bytes::Bytes;
use daybook_net::ipc::{Call, Once};

use crate::peer::wire::request::Kind;
use crate::peer::wire::{
    BatchRange, Change, ChangeAnswer, Description, Empty, ExportedKeys, HttpMessage, RemainingReplica, Report, Reports,
    ShardRead, SinkVerified, SnapshotPart, SourceAnswer, VerifySink,
};
use crate::peer::{MemberStream, PeerStream};

/// Has one function for each request, which builds the call.
pub(crate) struct ToMember;

/// The handler's end of a connection. `Next` is what the caller may send after its request.
type AnswerStream<Answer, Next = Once> = MemberStream<Answer, Next>;

/// Declares the requests. A row `Variant fn name(Request) -> Answer;` has one answer. With `, receiving Next`, the
/// handler sends any number of answers and receives the caller's further messages.
macro_rules! member_requests {
    ($($variant:ident fn $name:ident($request:ty) -> $answer:ty $(, receiving $next:ty)?;)*) => {
        impl ToMember {
            $(pub(crate) fn $name(request: $request) -> Call<Kind, $answer $(, $next)?> {
                Call::new(Kind::$variant(request))
            })*
        }

        /// A request that has arrived, with the connection for its answer.
        #[allow(clippy::large_enum_variant, reason = "there is one value for each connection")]
        pub(crate) enum Received {
            $($variant($request, AnswerStream<$answer $(, $next)?>),)*
        }

        impl Received {
            /// Gives a connection the message types of its request. `None` if the member port answers the request itself.
            pub(crate) fn new(request: Kind, stream: PeerStream) -> Option<Self> {
                match request {
                    $(Kind::$variant(request) => Some(Self::$variant(request, stream.into_stream())),)*
                    Kind::Messages(_) | Kind::Identify(_) => None,
                }
            }
        }
    };
}

member_requests! {
    Change fn change(Change) -> ChangeAnswer;
    VerifySink fn verify_sink(VerifySink) -> SinkVerified;
    Source fn source(String) -> SourceAnswer;
    Promotion fn promotion(Bytes) -> SnapshotPart;
    Http fn http(HttpMessage) -> HttpMessage;
    SecretKeys fn secret_keys(Empty) -> ExportedKeys;
    Reads fn reads(Empty) -> SnapshotPart, receiving ShardRead;
    Queries fn queries(Empty) -> (), receiving ();
    View fn view(String) -> SnapshotPart, receiving ();

    // These are about the shard that the request names.
    Describe fn describe(Empty) -> Description;
    Remaining fn remaining(Empty) -> RemainingReplica;
    Batches fn batches(BatchRange) -> SnapshotPart;
    Snapshot fn snapshot(Empty) -> SnapshotPart, receiving SnapshotPart;
    Reports fn reports(Empty) -> Reports, receiving Report;
}
