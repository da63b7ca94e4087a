//! Turns flags and files into running listeners, and reads the files again on SIGHUP. [`init`] writes a first set of them.

mod access;
pub(crate) mod args;
pub(crate) mod init;
mod leases;
pub(crate) mod listeners;
mod metrics;
mod reload;
