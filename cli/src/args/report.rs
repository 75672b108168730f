//! `run show`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use mesh_core::model::ids::RunId;

#[derive(Debug, Args)]
pub struct ReportArgs {
    pub run: RunId,
    /// Output format. Default: by FILE's extension; without a file, text for this terminal.
    #[arg(short = 'o', long = "output", value_name = "FORMAT")]
    format: Option<ReportFormat>,
    /// Write the report to this file, which must not exist yet. `.html`, `.md` and `.json` also choose the format.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub output: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// Markdown.
    Md,
    /// A self-contained page.
    Html,
    Json,
}

impl ReportArgs {
    /// None: text for the terminal.
    pub fn format(&self) -> Option<ReportFormat> {
        let from_extension =
            self.output.as_ref().map(|file| match file.extension().and_then(|extension| extension.to_str()) {
                Some("html" | "htm") => ReportFormat::Html,
                Some("json") => ReportFormat::Json,
                Some(_) | None => ReportFormat::Md,
            });
        self.format.or(from_extension)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::run::RunCommand;
    use crate::args::{Command, parser};

    #[test]
    fn the_file_extension_selects_the_format_unless_one_is_specified() {
        for (line, format) in [
            ("meshctl run show shop-g2", None),
            ("meshctl run show shop-g2 -o md", Some(ReportFormat::Md)),
            ("meshctl run show shop-g2 --file shop-g2.html", Some(ReportFormat::Html)),
            ("meshctl run show shop-g2 --file shop-g2", Some(ReportFormat::Md)),
            ("meshctl run show shop-g2 -o json --file shop-g2.html", Some(ReportFormat::Json)),
        ] {
            let cli = parser::parse(line.split(' ').map(std::ffi::OsString::from)).expect("a command line");
            let Command::Run(RunCommand::Show(args)) = cli.command else { panic!("{line}") };
            assert_eq!(args.format(), format, "{line}");
        }
    }
}
