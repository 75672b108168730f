use std::process::ExitCode;

/// musl's own allocator makes all threads wait for one lock.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let argv: Vec<_> = std::env::args_os().collect();
    match meshctl::args::parser::parse(argv.iter().cloned()) {
        Ok(cli) => meshctl::run(cli).into(),
        Err(error) => meshctl::print_usage_error(&error, &argv),
    }
}
