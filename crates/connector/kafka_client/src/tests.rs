//! Tests the encoders against the library's decoders, and a connection against a scripted peer.

mod encode;
mod peer;
