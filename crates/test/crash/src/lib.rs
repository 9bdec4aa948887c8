//! Kills the server repeatedly while clients record its acknowledgements. The tests are in `tests/it`.
