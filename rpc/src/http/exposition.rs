//! Prometheus's text exposition format, version 0.0.4.

use std::fmt::{Display, Write as _};

/// A builder for the text of a metrics page, one metric family at a time.
#[derive(Debug, Default)]
pub struct Exposition(String);

impl Exposition {
    /// Begins a metric family. `help` is one line without backslashes.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    /// Writes one series of the current family.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (at, (label, text)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{}\"", if at == 0 { '{' } else { ',' }, escaped(text));
        }
        let close = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.0, "{close} {value}");
    }

    /// Writes a family that has one series without labels.
    pub fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(name, &[], value);
    }

    /// Writes a family with one series for each set of labels.
    pub fn many<V: Display>(
        &mut self,
        (name, kind, help): (&str, &str, &str),
        labels: &[&str],
        series: impl IntoIterator<Item = (Vec<String>, V)>,
    ) {
        self.family(name, kind, help);
        for (texts, value) in series {
            let pairs: Vec<(&str, &str)> = labels.iter().copied().zip(texts.iter().map(String::as_str)).collect();
            self.sample(name, &pairs, value);
        }
    }

    /// Returns the finished text.
    #[must_use]
    pub fn finish(self) -> String {
        self.0
    }
}

/// Escapes the value of a label for use between quotation marks.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut text = Exposition::default();
        text.many(("x", "gauge", "X."), &["a", "b"], [(vec!["q\"\\\n".to_owned(), "2".to_owned()], 7)]);
        assert_eq!(text.finish(), "# HELP x X.\n# TYPE x gauge\nx{a=\"q\\\"\\\\\\n\",b=\"2\"} 7\n");
    }
}
