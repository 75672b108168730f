//! `meshctl --help`: the commands by task, on one screen. clap has no headings for subcommands.

use clap::Command;

use crate::exit;

/// The heading of the options that every command has.
pub const GLOBAL_HEADING: &str = "Global options";

/// The first command of each group, and the group's heading. The order is that of [`super::Command`].
const GROUPS: [(&str, &str); 4] =
    [("status", "Incident"), ("import", "Services"), ("drill", "Testing"), ("admin", "Administration")];

pub fn with_command_groups(root: Command) -> Command {
    let mut text = "{about}\n{usage-heading} meshctl [--profile FILE] [-o json] COMMAND\n".to_owned();
    for command in root.get_subcommands() {
        let name = command.get_name();
        if let Some((_, heading)) = GROUPS.iter().find(|(first, _)| *first == name) {
            text.push_str(&format!("\n{heading}:\n"));
        }
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        text.push_str(&format!("  {name:<12}{about}\n"));
    }
    text.push_str("\nA mesh is one installation: coordinators, which decide, and agents, which act.\n");
    text.push_str("`meshctl COMMAND --help` shows subcommands, options and exit codes.\n");
    root.help_template(text).mut_subcommands(|command| command.after_long_help(exit::table()))
}

#[cfg(test)]
mod tests {
    use super::GROUPS;
    use crate::args::parser;

    #[test]
    fn at_most_25_commands_fit_on_one_screen() {
        assert!(parser::command().get_subcommands().count() <= 25);
        let help = parser::command().render_long_help().to_string();
        assert!(help.lines().count() <= 40 && help.lines().all(|line| line.len() <= 80), "{help}");
        for (first, heading) in GROUPS {
            assert!(help.contains(&format!("{heading}:\n  {first} ")), "{help}");
        }
    }
}
