//! Finds the programs that a command runs, and the scripts that they interpret. Reads no file.

use super::shell_commands::{self, Command, Variables, Word};
use crate::spec_args::placeholders::SHELLS;

/// Programs that run the command in their arguments. Behind any other program, only interpreters and scripts are found.
const WRAPPERS: [&str; 24] = [
    "command",
    "conda",
    "env",
    "exec",
    "ionice",
    "mamba",
    "micromamba",
    "mpiexec",
    "mpirun",
    "nice",
    "nohup",
    "numactl",
    "parallel",
    "pipenv",
    "pixi",
    "poetry",
    "setsid",
    "srun",
    "stdbuf",
    "taskset",
    "time",
    "timeout",
    "uv",
    "xargs",
];
/// An argument with one of these suffixes is a script, whichever program receives it.
const SCRIPT_SUFFIXES: [&str; 7] = [".py", ".R", ".r", ".sh", ".jl", ".pl", ".rb"];
/// Wrappers with few options, and those of their options that take a separate value that need not be a number.
const VALUE_OPTIONS: [(&str, &[&str]); 5] = [
    ("env", &["-a", "--argv0", "-C", "--chdir", "-u", "--unset"]),
    ("setsid", &[]),
    ("stdbuf", &["-e", "--error", "-i", "--input", "-o", "--output"]),
    ("time", &["-f", "--format", "-o", "-ao", "-po", "-vo", "--output"]),
    ("xargs", &["-a", "-d", "-E", "-I"]),
];
/// Common options of the other wrappers that take no value.
const FLAGS: [&str; 8] = [
    "--allow-run-as-root",
    "--exact",
    "--exclusive",
    "--live-stream",
    "--no-capture-output",
    "--overlap",
    "--oversubscribe",
    "--unbuffered",
];
/// The common options of `apptainer exec` that take a separate value.
const CONTAINER_OPTIONS: [&str; 14] = [
    "-B",
    "--bind",
    "--cwd",
    "--env",
    "--env-file",
    "-H",
    "--home",
    "--mount",
    "--no-mount",
    "-o",
    "--overlay",
    "--pwd",
    "-W",
    "--workdir",
];
/// The options of `flock` that take a separate value.
const FLOCK_OPTIONS: [&str; 7] = ["-E", "--conflict-exit-code", "-w", "-sw", "-xw", "--wait", "--timeout"];
/// Words that precede a command in shell text.
const KEYWORDS: [&str; 9] = ["!", "{", "do", "elif", "else", "if", "then", "until", "while"];
/// Programs whose script follows an option, because their operands are data.
const SCRIPT_OPTIONS: [(&str, &str); 8] = [
    ("awk", "-f"),
    ("gawk", "-f"),
    ("mawk", "-f"),
    ("sed", "-f"),
    ("jq", "-f"),
    ("R", "-f"),
    ("psql", "-f"),
    ("java", "-jar"),
];
/// Programs that read their script from standard input, whatever their operands are.
const SCRIPT_READERS: [&str; 5] = ["R", "duckdb", "mysql", "psql", "sqlite"];
/// The options of `raftq submit` that name a list of jobs.
const LIST_OPTIONS: [&str; 4] = ["--table", "--file", "-f", "--commands"];

/// A program whose script is its first operand, or else its standard input.
struct Interpreter {
    /// Without version suffixes.
    names: &'static [&'static str],
    /// The letters of the options that take code instead of a script.
    code_letters: &'static str,
    /// The other options that take a separate value.
    value_options: &'static [&'static str],
}

const INTERPRETERS: [Interpreter; 8] = [
    Interpreter { names: &SHELLS, code_letters: "c", value_options: &["--rcfile", "--init-file"] },
    Interpreter { names: &["python", "pypy", "ipython"], code_letters: "cm", value_options: &["-W", "-X"] },
    Interpreter { names: &["perl"], code_letters: "eE", value_options: &["-I"] },
    Interpreter { names: &["ruby"], code_letters: "e", value_options: &["-I", "-r"] },
    Interpreter {
        names: &["node", "tsx", "bun", "deno"],
        code_letters: "ep",
        value_options: &["-r", "--require", "--import"],
    },
    Interpreter { names: &["julia"], code_letters: "eE", value_options: &["-t", "--threads", "-p", "--procs", "-J"] },
    Interpreter { names: &["Rscript", "lua", "php", "octave", "gnuplot"], code_letters: "er", value_options: &["-d"] },
    Interpreter { names: &["source", "", "tclsh"], code_letters: "", value_options: &[] },
];

struct Search<'v> {
    variables: Variables<'v>,
    /// Relative to the command's directory. `None` after a change to an unknown directory.
    directory: Option<String>,
    /// The files that the text itself has written so far.
    written: Vec<String>,
    found: Vec<String>,
}

/// Returns the paths of the programs and scripts. A program that is looked up in `PATH` has no slash.
pub fn programs_of(argv: Option<&[String]>, shell: Option<&str>, variables: Variables) -> Vec<String> {
    // A job's files are compared where it is submitted, so its home directory is the submitter's.
    let home = || std::env::home_dir()?.into_os_string().into_string().ok();
    let with_defaults = |name: &str| {
        variables(name).or_else(|| match name {
            "HOME" => home(),
            // The search resolves this like any relative path, so it follows `cd`.
            "PWD" => Some(".".to_owned()),
            _ => None,
        })
    };

    let mut search =
        Search { variables: &with_defaults, directory: Some(".".to_owned()), written: Vec::new(), found: Vec::new() };
    if let Some(argv) = argv {
        search.command(&argv.iter().cloned().map(Some).collect::<Vec<_>>(), &[]);
    }
    if let Some(text) = shell {
        search.shell_text(text);
    }
    search.found
}

impl Search<'_> {
    fn shell_text(&mut self, text: &str) {
        // The directories to which the open subshells return.
        let mut outer = Vec::new();
        for Command { words, written, read, depth } in shell_commands::split(text, self.variables) {
            if let Some(directory) = outer.drain(depth.min(outer.len())..).next() {
                self.directory = directory;
            }
            outer.resize(depth, self.directory.clone());

            let is_prefix =
                |word: &&Word| word.as_deref().is_some_and(|word| KEYWORDS.contains(&word) || is_assignment(word));
            let words = &words[words.iter().take_while(is_prefix).count()..];
            if words.first().is_some_and(|word| matches!(word.as_deref(), Some("cd" | "pushd" | "popd"))) {
                self.directory = words.get(1).and_then(|word| self.path(word.as_deref()?));
            } else {
                self.command(words, &read);
            }

            let compiled = words.windows(2).filter(|pair| pair[0].as_deref() == Some("-o")).map(|pair| &pair[1]);
            let paths: Vec<String> =
                written.iter().chain(compiled).filter_map(|file| self.path(file.as_deref()?)).collect();
            self.written.extend(paths);
        }
    }

    /// `stdin` has the files on standard input.
    fn command(&mut self, words: &[Word], stdin: &[Word]) {
        let Some((Some(program), arguments)) = words.split_first() else { return };
        if program.contains('/') {
            self.add(program);
        } else {
            self.found.push(program.clone());
        }

        let name = name_of(program);
        if WRAPPERS.contains(&name) {
            self.wrapped_command(name, arguments, stdin);
        } else if matches!(name, "apptainer" | "singularity") {
            if let Some(position) = arguments.iter().position(|word| word.as_deref() == Some("exec")) {
                self.command(after_operand(&arguments[position + 1..], &CONTAINER_OPTIONS), stdin);
            }
        } else if name == "flock" {
            match after_operand(arguments, &FLOCK_OPTIONS) {
                [Some(option), Some(text)] if option == "-c" || option == "--command" => self.nested_shell(text),
                command => self.command(command, stdin),
            }
        } else if name == "find" {
            let commands = arguments.split(|word| word.as_deref() == Some("-exec"));
            commands.skip(1).for_each(|command| self.command(command, &[]));
        } else if name == "raftq" {
            self.submitted_list(arguments, stdin);
        } else if let Some(interpreter) = INTERPRETERS.iter().find(|known| known.names.contains(&name)) {
            self.script(interpreter, name, arguments, stdin);
        } else if let Some((_, option)) = SCRIPT_OPTIONS.iter().find(|(known, _)| *known == name)
            && let Some(script) = arguments.iter().skip_while(|word| word.as_deref() != Some(*option)).nth(1)
        {
            self.add_all(std::slice::from_ref(script));
        } else {
            if SCRIPT_READERS.contains(&name) {
                self.add_all(stdin);
            }
            self.launched_script(arguments, stdin);
        }
    }

    /// Any program can be a launcher, as in `deepspeed train.py` or `docker run image python fit.py`. Later arguments
    /// belong to the script.
    fn launched_script(&mut self, arguments: &[Word], stdin: &[Word]) {
        let is_output_option = |option: &str| option == "-o" || option == "-O" || option.starts_with("--out");
        let follows_output_option =
            |position: usize| matches!(&arguments[..position], [.., Some(option)] if is_output_option(option));
        for (position, word) in arguments.iter().enumerate() {
            match word.as_deref() {
                Some(word) if is_script(word) && !follows_output_option(position) => return self.add(word),
                Some(word) if is_interpreter(word) => return self.command(&arguments[position..], stdin),
                Some("-m" | "--module") if let Some(Some(module)) = arguments.get(position + 1) => {
                    self.python_module(module);
                }
                _ => {}
            }
        }
    }

    /// A word after an unknown option counts as its value, unless it looks like a program.
    fn wrapped_command(&mut self, wrapper: &str, arguments: &[Word], stdin: &[Word]) {
        // These two turn their standard input into arguments.
        let stdin = if matches!(wrapper, "parallel" | "xargs") { &[] } else { stdin };
        let value_options = VALUE_OPTIONS.iter().find(|(known, _)| *known == wrapper).map(|(_, options)| *options);
        let mut follows_option = false;
        for (position, word) in arguments.iter().enumerate() {
            let word = word.as_deref().unwrap_or("0");
            let is_number = word.starts_with(|char: char| char.is_ascii_digit() || char == '{')
                && !word.contains('/')
                && !is_script(word);
            let is_program = word.starts_with("./") || is_interpreter(word) || is_script(word);
            let is_value = follows_option && (value_options.is_some() || !is_program);

            if word.starts_with('-') || word == "run" || is_assignment(word) || is_number || is_value {
                let has_value = word.contains('=') || word.ends_with(|char: char| char.is_ascii_digit() || char == '}');
                follows_option = match value_options {
                    Some(options) => options.contains(&word),
                    None => word.starts_with('-') && word != "--" && !has_value && !FLAGS.contains(&word),
                };
            } else if is_script(word) {
                return self.add(word);
            } else {
                return self.command(&arguments[position..], stdin);
            }
        }
    }

    /// A list of jobs is the script of `raftq submit`. The command after `--` belongs to those jobs.
    fn submitted_list(&mut self, arguments: &[Word], stdin: &[Word]) {
        let words = arguments.iter().map(Option::as_deref).take_while(|word| *word != Some("--"));
        let mut words = words.skip_while(|word| !matches!(word, Some("submit" | "run")));

        while let Some(word) = words.next() {
            let word = word.unwrap_or_default();
            let (option, value) = word.split_once('=').map_or((word, None), |(option, value)| (option, Some(value)));
            if LIST_OPTIONS.contains(&option) {
                match value.or_else(|| words.next().flatten()) {
                    Some("-") => self.add_all(stdin),
                    Some("") | None => {}
                    Some(file) => self.add(file),
                }
            }
        }
    }

    fn script(&mut self, interpreter: &Interpreter, name: &str, arguments: &[Word], stdin: &[Word]) {
        let is_shell = SHELLS.contains(&name);
        let mut code_letter = None;
        let mut words = arguments.iter();

        while let Some(word) = words.next() {
            let Some(word) = word else { return };
            let letters = word.strip_prefix(['-', '+']).filter(|letters| !letters.starts_with('-')).unwrap_or_default();
            if interpreter.value_options.contains(&word.as_str()) || (is_shell && letters.ends_with(['o', 'O'])) {
                words.next();
            } else if word == "-" || (is_shell && letters.contains('s') && !letters.contains('c')) {
                break;
            } else if word.starts_with(['-', '+']) {
                // Other programs attach values to options, as in `perl -Mwarnings`.
                let is_code = |letter: &char| interpreter.code_letters.contains(*letter);
                let last =
                    letters.chars().last().filter(|_| letters.starts_with(char::is_lowercase) || letters.len() == 1);
                code_letter =
                    code_letter.or(if is_shell { letters.chars().find(is_code) } else { last.filter(is_code) });
            } else if word != "run" || !matches!(name, "bun" | "deno") {
                return match code_letter {
                    None => self.add(word),
                    Some('c') if is_shell => self.nested_shell(word),
                    Some('m') => {
                        self.python_module(word);
                        self.launched_script(words.as_slice(), &[]);
                    }
                    Some(_) => {}
                };
            }
        }
        if code_letter.is_none() {
            self.add_all(stdin);
        }
    }

    fn nested_shell(&mut self, text: &str) {
        let directory = self.directory.clone();
        self.shell_text(text);
        self.directory = directory;
    }

    fn python_module(&mut self, module: &str) {
        let path = module.replace('.', "/");
        self.add(&format!("{path}.py"));
        self.add(&format!("{path}/__main__.py"));
    }

    fn add_all(&mut self, files: &[Word]) {
        files.iter().flatten().for_each(|file| self.add(file));
    }

    fn add(&mut self, file: &str) {
        let path = self.path(file).filter(|path| !self.written.contains(path));
        self.found.extend(path);
    }

    fn path(&self, file: &str) -> Option<String> {
        if file.starts_with('/') {
            return Some(file.to_owned());
        }
        let directory = self.directory.as_ref().filter(|_| !file.starts_with(['-', '~']))?;
        Some(format!("{directory}/{}", file.trim_start_matches("./")))
    }
}

/// Returns the words after the options and the first operand, which is an image or a lock file.
fn after_operand<'w>(arguments: &'w [Word], value_options: &[&str]) -> &'w [Word] {
    let mut position = 0;
    while let Some(Some(option)) = arguments.get(position)
        && option.starts_with('-')
    {
        position += if value_options.contains(&option.as_str()) { 2 } else { 1 };
    }
    arguments.get(position + 1..).unwrap_or_default()
}

/// Removes the directory and the version. The shell's `.` therefore has an empty name.
fn name_of(program: &str) -> &str {
    let name = program.rsplit('/').next().unwrap_or(program);
    let unversioned = name.trim_end_matches(|char: char| char.is_ascii_digit() || char == '.');
    if unversioned.is_empty() && name != "." { name } else { unversioned }
}

fn is_script(word: &str) -> bool {
    SCRIPT_SUFFIXES.iter().any(|suffix| word.ends_with(suffix)) && !word.contains('=') && !word.contains("://")
}

/// Only a shell can run `source` and `.`, so as arguments they mean something else.
fn is_interpreter(word: &str) -> bool {
    let name = name_of(word);
    !matches!(name, "source" | "") && INTERPRETERS.iter().any(|known| known.names.contains(&name))
}

fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_of_shell_text_are_its_programs_and_scripts() {
        let variable = |name: &str| match name {
            "S" => Some("a b".to_owned()),
            "HOME" => Some("/h".to_owned()),
            _ => None,
        };
        for (text, expected) in [
            ("./fit data", "./fit"),
            ("bash -euo pipefail fit.sh data", "./fit.sh"),
            ("N=$RANDOM .venv/bin/python3.12 -u -W ignore fit.py data", "./.venv/bin/python3.12,./fit.py"),
            ("env A=1 timeout -k 5 1h srun -p gpu uv run fit.py", "./fit.py"),
            ("uv run --script a.py; uv run --with pandas --frozen b.py data.py", "./a.py,./b.py"),
            ("uv run 01_clean.py; uv run {model}.py", "./01_clean.py,./{model}.py"),
            ("torchrun --nproc_per_node 4 a.py; srun -l torchrun --nnodes $N --standalone b.py", "./a.py,./b.py"),
            ("time -v bin/a; time -o ./log -p bin/b; time -v awk -f c", "./bin/a,./bin/b,./c"),
            ("stdbuf -oL bin/a; stdbuf -o L /b; env -i -u X bin/c; setsid -w bin/d", "./bin/a,/b,./bin/c,./bin/d"),
            ("srun -o logs/a --exclusive bin/a; conda run -p envs/b --no-capture-output bin/b", "./bin/a,./bin/b"),
            ("accelerate launch --num_processes 2 --config_file c/d.yaml --multi_gpu a.py b.py", "./a.py"),
            ("accelerate launch -m a --out ./b; uv run -m cProfile c.py", "./a.py,./a/__main__.py,./c.py"),
            ("apptainer exec --nv -B /x:/y /i.sif python a.py; srun singularity -q exec $I bin/b", "./a.py,./bin/b"),
            ("flock -n ./lock bin/a; flock -w 5 /lock -c 'sh b'; flock 9; flock -w", "./bin/a,./b"),
            (
                "deepspeed --num_gpus 2 a.py b.py; docker run -v /x:/y image python -u b; perf stat sh c",
                "./a.py,./b,./c",
            ),
            ("cp -r . data; curl -o a.sh http://host/a.sh; gen --out a.py; cp data/ source b", ""),
            ("mpirun -n 4 ./sim; nice cp ./a ./b", "./sim"),
            ("R CMD BATCH --no-save a.R log; R CMD BATCH $X log", "./a.R"),
            ("python -m cProfile -o stats fit.py", "./cProfile.py,./cProfile/__main__.py,./fit.py"),
            ("python -m lab.fit", "./lab/fit.py,./lab/fit/__main__.py"),
            ("python -c 'print(1)' data; perl -pe 1 data; perl -Mlocale fit.pl", "./fit.pl"),
            ("bash <a; nice sh -s x <b; python - x <c; cat d e | sh; R --no-save <f", "./a,./b,./c,./d,./e,./f"),
            ("sh a <data; perl -pe 1 <data; sort <data; cat data || sh; xargs sh <data", "./a"),
            (
                "xargs -r bin/a <data; xargs -I % sh b %; parallel -j4 bin/c; find . -exec ./d {} +",
                "./bin/a,./b,./bin/c,./d",
            ),
            ("awk -F, -f sum.awk data | jq . data 2>&1 >out", "./sum.awk"),
            (">log 2>&1 ./a && \"./$S\" || ./$UNKNOWN # ./b", "./a,./a b"),
            ("(cd \"${S}\" && ./a); (./b); cd $X; ./c; /d", "./a b/a,./b,/d"),
            ("~/a; sh ~/b; $HOME/c; '~/d'; ~ann/e; ./~/f; cd ~; ./g", "/h/a,/h/b,/h/c,./~/f,/h/g"),
            ("\"$PWD/a\"; cd x; sh ${PWD}/b", "./a,./x/b"),
            ("raftq submit --table a -- rm -f x; raftq run --file=b; raftq submit --commands - <c", "./a,./b,./c"),
            ("raftq logs -f 1; ls >a; raftq submit --table a; raftq submit --table=$UNKNOWN <b", ""),
            (". ./env.sh; if ./a; then echo \"$(./b)\"; fi", "./env.sh,./a,./b"),
            ("sh -ec 'cd x; ./a'; ./b", "./x/a,./b"),
            ("cc -o sim sim.c && ./sim; echo ls > run.sh; sh run.sh", ""),
            ("./a <<END\n./b\nEND", "./a"),
        ] {
            let mut found = programs_of(None, Some(text), &variable);
            found.retain(|path| path.contains('/'));
            assert_eq!(found.join(","), expected, "{text}");
        }
    }
}
