//! Turns the errors of reading and writing files into SQL errors that name the file. A query can read thousands of
//! files, and a decoder does not know which one it has. A panic of a decoder on a damaged file becomes such an error
//! too.

use std::error::Error;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use daybook_query::SqlError;
use daybook_text::sqlstate;

/// An error of a store, of a decoder or of a value, which does not name the file yet.
pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Runs `work`, and adds the action and the path to its error. The decoders panic on some damaged files.
pub(super) fn with_path<T>(action: &str, path: &str, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, SqlError> {
    let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err("its contents are not valid".into()));
    result.map_err(|failure| {
        let of_store = failure.downcast_ref::<io::Error>();
        let inner = of_store.and_then(io::Error::get_ref).and_then(|inner| inner.downcast_ref::<SqlError>());
        let error = match inner.or_else(|| failure.downcast_ref::<SqlError>()) {
            Some(error) => error.clone(),
            None if of_store.is_some() => SqlError::new(sqlstate::IO_ERROR, failure.to_string()),
            None => SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, failure.to_string().replace('\0', ""))
                .with_hint("check the format and the options, or write the file again"),
        };
        SqlError { message: format!("could not {action} \"{path}\": {}", error.message), ..error }
    })
}

/// Fails if the statement was interrupted.
pub(super) fn running() -> io::Result<()> {
    daybook_query::check_interruption().map_err(io::Error::other)
}
