//! Links an optimized agent so that few of its pages are resident while it is idle.

use std::env::var;

fn main() {
    println!("cargo::rerun-if-changed=layout.ld");
    let is = |name: &str, value: &str| var(name).is_ok_and(|found| found == value);
    // Some linkers, such as mold, refuse linker scripts.
    let has_own_linker =
        var("RUSTC_LINKER").is_ok() || var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("link"));
    if !is("CARGO_CFG_TARGET_OS", "linux") || is("OPT_LEVEL", "0") || has_own_linker {
        return;
    }
    println!("cargo::rustc-link-arg-bins=-T{}/layout.ld", env!("CARGO_MANIFEST_DIR"));
    // Saves 1 MB that is read at each start. A program for glibc would then need version 2.36.
    if is("CARGO_CFG_TARGET_ENV", "musl") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
