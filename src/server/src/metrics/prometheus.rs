//! The text format of Prometheus.

/// Families of samples.
#[derive(Default)]
pub struct PrometheusWriter(String);

impl PrometheusWriter {
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.0.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// `labels` as written between the braces; empty for none.
    pub fn sample(&mut self, name: &str, labels: &str, value: f64) {
        match labels {
            "" => self.0.push_str(&format!("{name} {value}\n")),
            labels => self.0.push_str(&format!("{name}{{{labels}}} {value}\n")),
        }
    }

    /// Formats a label, escaping its user-supplied value.
    pub fn label(name: &str, value: &str) -> String {
        format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
    }

    /// A family of one sample without labels.
    pub fn single(&mut self, name: &str, kind: &str, help: &str, value: f64) {
        self.family(name, kind, help);
        self.sample(name, "", value);
    }

    pub fn into_string(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_value_is_escaped() {
        assert_eq!(PrometheusWriter::label("schedule", "a\"b\\c"), r#"schedule="a\"b\\c""#);
    }
}
