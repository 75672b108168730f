use std::process::ExitCode;

/// musl's own allocator makes all threads wait for one lock.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    match meshctl::args::habits::parse(words.iter().cloned()) {
        Ok(cli) => meshctl::run(cli).into(),
        Err(error) => meshctl::wrong_usage(&error, &words),
    }
}
