//! Messages about settings that are accepted, but have no effect or another one than in Redis. Each is reported once.

use log::Level;

/// The messages about a configuration.
#[derive(Debug, Clone, Default)]
pub struct Notes {
    all: Vec<Note>,
    /// Number of notes that were reported.
    reported: usize,
}

#[derive(Debug, Clone)]
struct Note {
    /// A file, `environment` or `CONFIG SET`.
    source: String,
    /// The setting or variable.
    name: String,
    level: Level,
    text: String,
}

impl Notes {
    /// Adds a message about the setting `name` in `source`, unless there is an equal one.
    pub fn add(&mut self, source: &str, name: &str, level: Level, text: &str) {
        if !self.all.iter().any(|it| it.name == name && it.text == text) {
            self.all.push(Note {
                source: source.to_owned(),
                name: name.to_owned(),
                level,
                text: text.to_owned(),
            });
        }
    }

    /// Adds the messages of `other`.
    pub fn merge(&mut self, other: &Notes) {
        for note in &other.all {
            self.add(&note.source, &note.name, note.level, &note.text);
        }
    }

    /// Returns the messages that were not returned before. Settings with the same source and text share one.
    pub fn take(&mut self) -> Vec<(Level, String)> {
        let mut groups: Vec<(&Note, Vec<&str>)> = Vec::new();
        for note in &self.all[self.reported..] {
            let is_like = |first: &Note| first.source == note.source && first.text == note.text;
            match groups.iter_mut().find(|(first, _)| is_like(first)) {
                Some((_, names)) => names.push(&note.name),
                None => groups.push((note, vec![&note.name])),
            }
        }
        self.reported = self.all.len();
        let message = |(first, names): (&Note, Vec<&str>)| {
            let text = format!("{}: {}: {}", first.source, names.join(", "), first.text);
            (first.level, text)
        };
        groups.into_iter().map(message).collect()
    }

    /// Logs the messages that were not reported before.
    pub fn log(&mut self) {
        for (level, message) in self.take() {
            log::log!(level, "{message}");
        }
    }
}
