//! Generates a command-line flag for each setting.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::table::{self, Audience, CONFIG_VARIABLE, Setting};

/// The settings given on the command line.
#[derive(Debug, Clone, Default)]
pub struct SettingFlags {
    /// The value of `--config`.
    pub config: Option<PathBuf>,
    /// Each given setting and its unparsed value.
    pub given: Vec<(&'static Setting, String)>,
}

const CONFIG: &str = "config";

/// The `--help` headings for usual and advanced settings.
pub const HEADINGS: [&str; 2] = ["Settings", "Advanced settings"];

/// The placeholder that identifies a boolean setting.
const YES_OR_NO: &str = "true|false";

impl SettingFlags {
    fn read(matches: &ArgMatches) -> Self {
        let given = table::ALL
            .iter()
            .filter_map(|setting| matches.get_one::<String>(setting.key).map(|text| (*setting, text.clone())))
            .collect();
        Self { config: matches.get_one::<PathBuf>(CONFIG).cloned(), given }
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::read(matches))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::read(matches);
        Ok(())
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new(CONFIG)
            .long(CONFIG)
            .value_name("PATH")
            .value_parser(clap::value_parser!(PathBuf))
            .help(format!("Read settings from this TOML file [env: {CONFIG_VARIABLE}]"));
        // clap orders headings by their first flag, so add the usual settings first.
        let [usual, advanced] = [Audience::Usual, Audience::Advanced]
            .map(|audience| table::ALL.iter().filter(move |setting| setting.audience == audience));
        command.arg(config).args(usual.chain(advanced).map(|setting| flag(setting)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn flag(setting: &'static Setting) -> Arg {
    let arg = Arg::new(setting.key);
    // `--insecure` alone means `--insecure=true`.
    let arg = if setting.metavar == YES_OR_NO {
        arg.num_args(0..=1).require_equals(true).default_missing_value("true")
    } else {
        arg
    };
    let help =
        format!("{} [default: {}] [env: {}]", setting.help, setting.default_shown(), setting.variable());
    let [usual, advanced] = HEADINGS;
    arg.long(setting.flag())
        .value_name(setting.metavar)
        .action(ArgAction::Set)
        .help_heading(if setting.audience == Audience::Usual { usual } else { advanced })
        .long_help(format!("{help}\n\nWhy this default: {}", setting.reason))
        .help(help)
}
