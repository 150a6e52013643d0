//! The latest events of a world as a timeline, with a column for each node and one for all other events. The first
//! event, the configuration, is always shown.

use super::world::World;

/// The number of events to show, unless `SIM_EVENTS` names another.
const LINES_MAX: usize = 60;
const COLUMN_CHARS: usize = 26;

/// Returns the timeline of a world.
pub fn draw(world: &World) -> String {
    let nodes = world.nodes().count();
    let first = world.events().first().map_or("", |event| &event.text);
    let mut text = format!("{first}\n{:>10}  ", "seconds");
    for node in world.nodes() {
        text.push_str(&column(&format!("node {node}")));
    }
    text.push_str("all\n");
    let events = world.events();
    let lines = std::env::var("SIM_EVENTS")
        .ok()
        .and_then(|it| it.parse().ok());
    let hidden = events.len().saturating_sub(lines.unwrap_or(LINES_MAX));
    for event in &events[hidden..] {
        text.push_str(&format!("{:>10.3}  ", event.at as f64 / 1e9));
        let at = event.node.map_or(nodes, |node| node - 1);
        for _ in 0..at {
            text.push_str(&column("·"));
        }
        // A long text covers the next columns.
        text.push_str(&event.text);
        let width = event.text.chars().count();
        let columns_left = nodes.saturating_sub(at + width.div_ceil(COLUMN_CHARS));
        if at < nodes && columns_left > 0 {
            let padding = COLUMN_CHARS - width % COLUMN_CHARS;
            text.push_str(&" ".repeat(padding % COLUMN_CHARS));
            (0..columns_left).for_each(|_| text.push_str(&column("·")));
        }
        text.push('\n');
    }
    text + &world.status()
}

fn column(text: &str) -> String {
    format!("{text:<COLUMN_CHARS$}")
}
