//! Kills the server repeatedly while clients record its acknowledgements. The tests are in `tests/it`.
//!
//! Files in `tests/it`:
//! - `campaign` runs the server and kills it, and `tearing` damages the end of its log.
//! - The clients: `writing`, `reading`, `commits`, `topics` and `network`. What they expect: `history` and `content`.
