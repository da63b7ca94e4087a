//! Both levels of the simulation, and that of RSA generation.

mod level_a;
mod level_b;
mod rsa_generation;
mod scale;
