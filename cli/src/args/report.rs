//! `run show`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use mesh_core::model::ids::RunId;

#[derive(Debug, Args)]
pub struct Report {
    pub run: RunId,
    /// Output format. Default: by FILE's extension; without a file, text for this terminal.
    #[arg(short = 'o', long = "output", value_name = "FORMAT")]
    format: Option<Format>,
    /// Write the report to this file, which must not exist yet. `.html`, `.md` and `.json` also choose the format.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub output: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Markdown.
    Md,
    /// A self-contained page.
    Html,
    Json,
}

impl Report {
    /// None: text for the terminal.
    pub fn format(&self) -> Option<Format> {
        let of_file = self.output.as_ref().map(|file| match file.extension().and_then(|ending| ending.to_str()) {
            Some("html" | "htm") => Format::Html,
            Some("json") => Format::Json,
            Some(_) | None => Format::Md,
        });
        self.format.or(of_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::run::RunCommand;
    use crate::args::{Command, habits};

    #[test]
    fn a_file_s_ending_chooses_the_format_unless_one_is_given() {
        for (line, format) in [
            ("meshctl run show maip-g2", None),
            ("meshctl run show maip-g2 -o md", Some(Format::Md)),
            ("meshctl run show maip-g2 --file maip-g2.html", Some(Format::Html)),
            ("meshctl run show maip-g2 --file maip-g2", Some(Format::Md)),
            ("meshctl run show maip-g2 -o json --file maip-g2.html", Some(Format::Json)),
        ] {
            let cli = habits::parse(line.split(' ').map(std::ffi::OsString::from)).expect("a command line");
            let Command::Run(RunCommand::Show(args)) = cli.command else { panic!("{line}") };
            assert_eq!(args.format(), format, "{line}");
        }
    }
}
