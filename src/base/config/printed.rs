//! The lines of `--print-config`, which scripts read as `name value # source` and nodes as a configuration file.
//!
//! A file must not set a read-only option, or pin a default that is determined at the start. The printed default of
//! such an option is therefore a placeholder: it has no effect in a file until the line is edited.

use super::file::{is_placeholder, printed_line};
use super::table::{Mutability, Setting};
use super::values::Origin;

/// The lines of an option. A placeholder is also printed as a comment, which scripts replace to set the option.
pub fn lines(setting: &Setting, value: &str, origin: &Origin) -> String {
    let line = line(setting, value, origin);
    if !is_placeholder(&line) {
        return line;
    }
    let comment = printed_line(&format!("# {}", setting.name), value, &origin.to_string());
    format!("{comment}\n{line}")
}

/// The line of an option. A read-only option whose value comes from a `redis.conf` is a comment.
fn line(setting: &Setting, value: &str, origin: &Origin) -> String {
    let name = match setting.mutability == Mutability::Fixed && *origin != Origin::Default {
        true => format!("# {}", setting.name),
        false => setting.name.to_owned(),
    };
    printed_line(&name, value, &origin.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::file::DERIVED;
    use super::super::values::Values;
    use super::*;
    use crate::config::Options;

    #[test]
    fn printed_defaults_still_follow_the_memory() {
        let defaults = Values::default();
        let printed: Vec<_> = defaults.iter().map(|it| lines(it.0, it.1, it.2)).collect();
        let mut read = Values::default();
        read.set_from_file("f", &printed.join("\n")).unwrap();
        let [read, defaults] = [read, defaults].map(|mut values| {
            Options::read(&values)
                .unwrap()
                .fit_to_memory(&mut values, 800 << 20);
            values
        });
        for (setting, value, _) in defaults.iter() {
            assert_eq!(read.get(setting.name), value, "{}", setting.name);
        }
    }

    #[test]
    fn a_placeholder_sets_its_option_only_after_an_edit() {
        let read = |text: &str| {
            let mut values = Values::default();
            values.set_from_file("f", text).unwrap();
            values
        };
        for (setting, value, origin) in Values::default().iter() {
            if setting.mutability == Mutability::Fixed || DERIVED.contains(&setting.name) {
                let text = line(setting, value, origin);
                assert!(is_placeholder(&text), "{text}");
                assert!(!read(&text).is_given(setting.name), "{text}");
            }
        }
        let edited = read("shards                       4              # default");
        assert_eq!(edited.get("shards"), "4");
        assert!(read("shards 1 # default").is_given("shards"));
    }
}
