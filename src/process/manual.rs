//! `marline manual`: the manual page and the completions of shells, from the tables of options and commands.

use std::fmt::Write;

use crate::command::spec::{CommandSpec, Group};
use crate::command::table::{commands, subcommands, topic_of};
use crate::config::table::{Mutability, SETTINGS};
use crate::tools::output::print_error_line;

use super::{EXIT_USAGE, USAGE};

/// Completions for Bash. Options come from `--help`, so that they are always those of the binary.
const BASH: &str = r#"_marline() {
    local word="${COMP_WORDS[COMP_CWORD]}" role="${COMP_WORDS[1]}" words=""
    [[ $COMP_CWORD -gt 1 && $role != -* ]] || role=node
    case "$COMP_CWORD$word" in
        1[!-]* | 1) words="ROLES" ;;
        *-*) words="$("${COMP_WORDS[0]}" "$role" --help 2> /dev/null | grep -oE -- '--[a-z][a-z-]+' | sort -u)" ;;
        *) [ "$role" != cli ] || { words="COMMANDS"; word="${word,,}"; } ;;
    esac
    mapfile -t COMPREPLY < <(compgen -W "$words" -- "$word")
}
complete -o default -F _marline marline
"#;

/// Completions for zsh, which can run those of Bash.
const ZSH: &str =
    "autoload -U +X bashcompinit && bashcompinit\nmapfile() { COMPREPLY=(\"${(@f)$(cat)}\") }\n";

/// Completions for fish.
const FISH: &str = r#"complete -c marline -n __fish_use_subcommand -f -a "ROLES"
complete -c marline -n "__fish_seen_subcommand_from cli" -f -a "COMMANDS"
complete -c marline -n "string match -q -- '-*' (commandline -ct)" -f -a "(
    set -l words (commandline -opc)
    set -l role node
    string match -qr '^[a-z]' -- $words[2]; and set role $words[2]
    marline $role --help 2> /dev/null | string match -ra -- '--[a-z][a-z-]+')"
"#;

/// Runs `marline manual [SHELL]`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    let text = match args {
        [] => page(),
        [shell] if shell == "bash" => completions(BASH),
        [shell] if shell == "zsh" => format!("{ZSH}{}", completions(BASH)),
        [shell] if shell == "fish" => completions(FISH),
        _ => {
            print_error_line(b"Usage: marline manual [bash|zsh|fish]");
            return EXIT_USAGE;
        }
    };
    super::print_and_exit(&text)
}

fn completions(template: &str) -> String {
    let names: Vec<&str> = commands().map(|spec| spec.name).collect();
    template
        .replace("ROLES", &roles().join(" "))
        .replace("COMMANDS", &names.join(" "))
}

/// The first words of command lines.
fn roles() -> Vec<&'static str> {
    let lines = USAGE.lines().filter_map(|line| line.split_once("marline "));
    let words = lines.filter_map(|(_, rest)| rest.split(' ').next());
    let mut roles: Vec<&str> = words
        .filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase()))
        .collect();
    roles.dedup();
    roles
}

/// The manual page, in the format of `man`.
fn page() -> String {
    let version = crate::release::VERSION;
    let mut page = format!(".TH MARLINE 1 \"\" \"Marline {version}\"\n");
    let mut section = |title: &str, text: &str| {
        let _ = writeln!(page, ".SH {title}\n{text}");
    };
    section(
        "NAME",
        "marline \\- distributed key-value store with Redis's protocol",
    );
    section("SYNOPSIS", &format!(".nf\n{}\n.fi", escaped(USAGE)));
    let mut options = String::new();
    for setting in SETTINGS
        .iter()
        .filter(|it| it.mutability != Mutability::Fixed)
    {
        let default = match setting.default {
            "" => String::new(),
            default => format!(" Default: {default}."),
        };
        let text = escaped(&format!("{}.{default}", setting.help));
        let _ = writeln!(options, ".TP\n.B \\-\\-{}\n{text}", escaped(setting.name));
    }
    section("OPTIONS OF A NODE", options.trim_end());
    let mut groups = String::new();
    let all: Vec<&CommandSpec> = commands()
        .flat_map(|spec| [spec].into_iter().chain(subcommands(spec)))
        .filter(|spec| !spec.is_container() && spec.group != Group::None)
        .collect();
    for group in Group::topics() {
        let members: Vec<_> = all.iter().filter(|spec| topic_of(spec) == group).collect();
        if !members.is_empty() {
            let _ = writeln!(groups, ".SS {group}");
        }
        for spec in members {
            let syntax = format!("{} {}", spec.typed_name(), spec.syntax);
            let (syntax, summary) = (escaped(syntax.trim_end()), escaped(spec.summary));
            let _ = writeln!(groups, ".TP\n.B {syntax}\n{summary}");
        }
    }
    section("COMMANDS FOR CLIENTS", groups.trim_end());
    section(
        "SEE ALSO",
        "/usr/share/doc/marline/README.md, /usr/share/doc/marline/protocol.md",
    );
    page
}

/// A text in which `man` finds no requests.
fn escaped(text: &str) -> String {
    let ascii = |c: char| match c {
        '\\' => "\\e".to_owned(),
        '-' => "\\-".to_owned(),
        c if c.is_ascii() => c.to_string(),
        c => format!("\\[u{:04X}]", u32::from(c)),
    };
    let text: String = text.chars().map(ascii).collect();
    let lines: Vec<String> = text
        .lines()
        .map(|line| match line.starts_with(['.', '\'']) {
            true => format!("\\&{line}"),
            false => line.to_owned(),
        })
        .collect();
    lines.join("\n")
}
