//! How much the simulation tests run.

/// The target that runs the tests, which names itself in `SYMBOLON_SCALE`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scale {
    Test,
    Long,
    Soak,
}

impl Scale {
    pub(crate) fn current() -> Self {
        match std::env::var("SYMBOLON_SCALE").as_deref() {
            Ok("long") => Self::Long,
            Ok("soak") => Self::Soak,
            _ => Self::Test,
        }
    }
}

/// The size for `make test`, `make long` or `make soak`.
pub(crate) fn pick<T>(test: T, long: T, soak: T) -> T {
    match Scale::current() {
        Scale::Test => test,
        Scale::Long => long,
        Scale::Soak => soak,
    }
}
