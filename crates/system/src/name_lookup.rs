//! Host name look-up in the static program.
//!
//! glibc reads from the system's `/etc/nsswitch.conf` how to look up a host, and loads a module for each way. A static program
//! contains its own glibc, and loading a module made for another one crashes it.

/// Restricts look-ups to what glibc has built in: `/etc/hosts` and DNS. No effect in a program that uses the system's glibc.
pub fn use_built_in_sources() {
    #[cfg(all(target_feature = "crt-static", target_env = "gnu"))]
    configure();
}

#[cfg(all(target_feature = "crt-static", target_env = "gnu"))]
#[expect(unsafe_code, reason = "only a function of glibc sets this for a process")]
fn configure() {
    use std::ffi::{CStr, c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, ways: *const c_char) -> c_int;
    }
    const WAYS: [(&CStr, &CStr); 4] =
        [(c"hosts", c"files dns"), (c"services", c"files"), (c"passwd", c"files"), (c"group", c"files")];
    for (database, ways) in WAYS {
        // SAFETY: both arguments are zero-terminated texts with static lifetime,
        // and no other thread runs yet. A failure changes nothing.
        let _ = unsafe { __nss_configure_lookup(database.as_ptr(), ways.as_ptr()) };
    }
}
