//! The `--limit` flag of `raftq list`. Piped output is limited only if the user passes the flag explicitly.

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, parser::ValueSource, value_parser};

const NAME: &str = "limit";

#[derive(Clone, Copy, Debug)]
pub struct LimitArg {
    pub jobs: u64,
    pub is_explicit: bool,
}

impl Args for LimitArg {
    fn augment_args(command: Command) -> Command {
        let limit = Arg::new(NAME).long(NAME).value_name("N").value_parser(value_parser!(u64)).default_value("1000");
        let help = "Show at most this many jobs. The default applies only on a terminal, so piped output is complete";
        command.arg(limit.help(help).help_heading("Output"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for LimitArg {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let jobs = *matches.get_one(NAME).expect("it has a default");
        Ok(Self { jobs, is_explicit: matches.value_source(NAME) == Some(ValueSource::CommandLine) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
