//! Where text goes: data on stdout, everything else on stderr; colour only on a terminal, and lines as wide as it is.

use std::io::{ErrorKind, IsTerminal, Write};

use serde::Serialize;
use serde_json::json;

use crate::failure::Failure;
use crate::wrap::wrap_text;

/// The width if there is no terminal.
const WIDTH_DEFAULT: usize = 80;
/// The minimum width of the layout.
const WIDTH_MIN: usize = 30;
/// The exit status that a shell reports for a program ended by SIGPIPE (128 + 13).
const BROKEN_PIPE_EXIT: i32 = 141;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    pub json: bool,
    pub style: TextStyle,
    /// Whether long lines are wrapped. They are not in a pipe or a log, where people search for them.
    wrapping: Wrapping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wrapping {
    stdout: bool,
    stderr: bool,
}

/// Text style: whether to use ANSI colours, and the width of a line in columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextStyle {
    pub color: bool,
    pub width: usize,
}

impl TextStyle {
    pub const PLAIN: Self = Self { color: false, width: WIDTH_DEFAULT };

    fn colorize(self, code: &str, text: &str) -> String {
        if self.color { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }

    pub fn bold(self, text: &str) -> String {
        self.colorize("1", text)
    }

    pub fn dim(self, text: &str) -> String {
        self.colorize("2", text)
    }

    pub fn red(self, text: &str) -> String {
        self.colorize("31", text)
    }

    pub fn green(self, text: &str) -> String {
        self.colorize("32", text)
    }

    pub fn yellow(self, text: &str) -> String {
        self.colorize("33", text)
    }
}

impl Output {
    pub fn new(json: bool) -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let (stdout, stderr) = (std::io::stdout().is_terminal(), std::io::stderr().is_terminal());
        let requested_width = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse::<usize>().ok());
        let terminal_width =
            || terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0));
        let width = requested_width.or_else(terminal_width).unwrap_or(WIDTH_DEFAULT).max(WIDTH_MIN);
        Self {
            json,
            style: TextStyle { color: stdout && stderr && !plain && !json, width },
            wrapping: Wrapping {
                stdout: stdout || requested_width.is_some(),
                stderr: stderr || requested_width.is_some(),
            },
        }
    }

    /// Data, exactly as it is.
    pub fn data(&self, text: &str) {
        write_lines(&mut std::io::stdout().lock(), text);
    }

    /// The one JSON value of `--json`.
    pub fn value(&self, value: &impl Serialize) -> Result<(), Failure> {
        let text =
            serde_json::to_string(value).map_err(|error| Failure::failed(format!("cannot write JSON: {error}")))?;
        self.data(&text);
        Ok(())
    }

    /// With `--json` the value, else the text, which is for a person.
    pub fn emit(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.json {
            return self.value(value);
        }
        let text = text();
        self.data(&if self.wrapping.stdout { wrap_text(&text, self.style.width) } else { text });
        Ok(())
    }

    /// For the person who watches: never mixed with data.
    pub fn note(&self, text: &str) {
        let text = text.trim_end_matches('\n');
        let text = if self.wrapping.stderr { wrap_text(text, self.style.width) } else { text.to_owned() };
        write_lines(&mut std::io::stderr().lock(), &text);
    }

    /// Prints a failure for a person; with `--json` also as a value on stdout.
    pub fn failure(&self, failure: &Failure) {
        self.note(&format!("{} {failure}", self.style.red("error:")));
        if let Some(hint) = &failure.hint {
            self.note(&format!("{} {hint}", self.style.yellow("hint:")));
        }
        self.failure_json(failure);
    }

    /// A script with `--json` gets a value on stdout whatever happens.
    pub fn failure_json(&self, failure: &Failure) {
        if self.json {
            let value = json!({ "error": failure.to_string(), "hint": failure.hint, "exit_code": failure.exit.code() });
            self.data(&value.to_string());
        }
    }
}

/// Writes whole lines. When nobody reads any more (`| head`), this program exits as other tools do; a run continues
/// without it.
fn write_lines(stream: &mut dyn Write, text: &str) {
    let end = if text.ends_with('\n') { "" } else { "\n" };
    let result = write!(stream, "{text}{end}").and_then(|()| stream.flush());
    if result.is_err_and(|error| error.kind() == ErrorKind::BrokenPipe) {
        std::process::exit(BROKEN_PIPE_EXIT);
    }
}
