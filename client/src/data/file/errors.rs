//! The I/O errors of a file that is damaged.

use std::io;

pub(super) fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

pub(super) fn in_body(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid("it is truncated"),
        io::ErrorKind::InvalidData => invalid(&format!("it was altered, truncated or extended ({error})")),
        _ => error,
    }
}
