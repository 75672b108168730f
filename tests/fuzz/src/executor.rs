//! One input, given to one target: what it did, or which rule it broke.
//!
//! A panic on any thread counts, and so do more bytes at once than the target is allowed. An input that takes for ever,
//! or ends the process, is told by what is left of it: it is written down before it is given, and a watchdog ends the
//! process when nothing comes back.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use crate::Target;

/// A decoder needs milliseconds; a busy machine makes that a second.
const INPUT_TIME_MAX: Duration = Duration::from_secs(30);
/// The same, in seconds, for the test of the watchdog itself.
const INPUT_TIME_VARIABLE: &str = "MESH_FUZZ_INPUT_SECONDS";
/// Of the process that the watchdog ends (EX_SOFTWARE of sysexits.h).
pub const TIMEOUT_EXIT_CODE: i32 = 70;

#[derive(Clone, Copy, Debug)]
pub struct ExecutionStats {
    pub accepted: bool,
    /// Allocated at once.
    pub bytes: u64,
}

/// Said by the panic of a target, wherever it happened.
static PANIC_MESSAGE: Mutex<Option<String>> = Mutex::new(None);
/// Held by whoever examines: panics are told apart by nothing else.
static EXECUTION_LOCK: Mutex<()> = Mutex::new(());
static CURRENT_INPUT: Mutex<Option<(Instant, PathBuf)>> = Mutex::new(None);
static INIT: Once = Once::new();

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Gives `input` to the target. The error reports which rule was broken.
pub fn execute(target: &Target, input: &[u8]) -> Result<ExecutionStats, String> {
    INIT.call_once(init);
    let _guard = lock(&EXECUTION_LOCK);
    warm_up(target);
    let path = last_path(target.name);
    write(&path, input);
    *lock(&PANIC_MESSAGE) = None;
    *lock(&CURRENT_INPUT) = Some((Instant::now(), path));
    let accepted = Cell::new(false);
    let mut result = Ok(());
    let allocated = allocation_counter::measure(|| {
        result = panic::catch_unwind(AssertUnwindSafe(|| accepted.set((target.check)(input))));
    });
    let taken = lock(&CURRENT_INPUT).take();
    let panic_message = lock(&PANIC_MESSAGE).take();
    if let Some((_, path)) = taken {
        let _ = fs::remove_file(path);
    }
    if result.is_err() || panic_message.is_some() {
        return Err(panic_message.unwrap_or_else(|| "it panicked".to_owned()));
    }
    let bound = target.allocates.for_input(input);
    if allocated.bytes_max > bound {
        let (bytes, length) = (allocated.bytes_max, input.len());
        return Err(format!("{bytes} bytes were allocated at once for an input of {length}, {bound} are allowed"));
    }
    Ok(ExecutionStats { accepted: accepted.get(), bytes: allocated.bytes_max })
}

/// What a target makes once, of its own, is not counted against an input.
fn warm_up(target: &Target) {
    static WARM: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if lock(&WARM).insert(target.name) {
        for seed in (target.seeds)().iter().take(2) {
            let _ = panic::catch_unwind(AssertUnwindSafe(|| (target.check)(seed)));
        }
    }
}

/// Where inputs are left that broke a rule.
pub fn artifacts_dir(target: &str) -> PathBuf {
    let built = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    built.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target")).join("fuzz").join(target)
}

/// The input under way: it stays where the process ended with it.
pub fn last_path(target: &str) -> PathBuf {
    artifacts_dir(target).join(format!("last-{}", std::process::id()))
}

pub fn write(path: &Path, input: &[u8]) {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).expect("the directory of found inputs can be made");
    }
    fs::write(path, input).expect("a found input can be written");
}

fn init() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if lock(&CURRENT_INPUT).is_none() {
            return before(info);
        }
        let payload = info.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or_default();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        lock(&PANIC_MESSAGE).get_or_insert(format!("panicked at {location}: {text}"));
    }));
    let limit = std::env::var(INPUT_TIME_VARIABLE).ok().and_then(|seconds| seconds.parse().ok());
    let limit = limit.map_or(INPUT_TIME_MAX, Duration::from_secs);
    std::thread::spawn(move || watch(limit));
}

fn watch(limit: Duration) {
    loop {
        std::thread::sleep(limit / 10);
        let current = lock(&CURRENT_INPUT);
        if let Some((since, path)) = current.as_ref()
            && since.elapsed() > limit
        {
            eprintln!("mesh-fuzz: no end after {limit:?} with {}", path.display());
            std::process::exit(TIMEOUT_EXIT_CODE);
        }
    }
}
