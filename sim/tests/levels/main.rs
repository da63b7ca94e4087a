//! Both levels of the simulation.

mod level_a;
mod level_b;
mod scale;
