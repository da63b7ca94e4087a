//! What this build makes of the CPU.

/// The backend that curve25519-dalek selects for variable-base and multiscalar multiplication. The crate does not tell, so this
/// follows its rule: the widest one that was compiled in and that the CPU has.
pub(super) fn curve_backend() -> &'static str {
    #[cfg(target_arch = "x86_64")]
    {
        let is_compiled = cfg!(any(curve25519_dalek_backend = "avx512", target_feature = "avx512ifma"));
        if is_compiled && is_x86_feature_detected!("avx512ifma") && is_x86_feature_detected!("avx512vl") {
            return "avx512-ifma";
        }
        if is_x86_feature_detected!("avx2") {
            return "avx2";
        }
    }
    "serial"
}
