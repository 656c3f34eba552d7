//! Renders labeled values for a terminal, one per line.

use unicode_width::UnicodeWidthStr;

use super::format::{Style, sanitize, sanitize_line};

/// A list of labeled values. Both labels and values are sanitized, so they can contain user text.
#[derive(Default)]
pub struct Details {
    entries: Vec<(String, String, Style)>,
}

impl Details {
    /// Adds an entry, unless `value` is empty. A value can have several lines.
    pub fn add(&mut self, label: &str, value: impl AsRef<str>) {
        self.add_styled(label, value, Style::Plain);
    }

    pub fn add_optional(&mut self, label: &str, value: Option<impl AsRef<str>>) {
        if let Some(value) = value {
            self.add(label, value);
        }
    }

    pub fn add_styled(&mut self, label: &str, value: impl AsRef<str>, style: Style) {
        if !value.as_ref().is_empty() {
            self.entries.push((sanitize_line(label), sanitize(value.as_ref()), style));
        }
    }

    /// Adds an empty line.
    pub fn start_section(&mut self) {
        self.entries.push((String::new(), String::new(), Style::Plain));
    }

    pub fn render(&self, color: bool) -> String {
        let width = self.entries.iter().map(|(label, ..)| label.width()).max().unwrap_or(0) + 2;
        let render_entry = |(label, value, style): &(String, String, Style)| {
            if value.is_empty() {
                return "\n".to_owned();
            }
            let value = value.replace('\n', &format!("\n{:width$}", ""));
            let gap = " ".repeat(width - label.width());
            format!("{}{gap}{}\n", Style::Dim.paint(label, color), style.paint(&value, color))
        };
        self.entries.iter().map(render_entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn render_multiline_value_aligns_lines_and_escapes_controls() {
        let mut details = Details::default();
        details.add("Name", "a\x1b[2J");
        details.add("Omitted", "");
        details.start_section();
        details.add("Output", "one\ntwo");
        assert_eq!(details.render(false), "Name    a\\x1b[2J\n\nOutput  one\n        two\n");
    }
}
