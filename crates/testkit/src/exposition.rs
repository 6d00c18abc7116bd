//! Parses the Prometheus text format 0.0.4 as strictly as `promtool check metrics`.
//!
//! Scrapers are lenient, and a dropped metric goes unnoticed until it is needed. This parser therefore requires that:
//!
//! - every line is valid according to <https://prometheus.io/docs/instrumenting/exposition_formats/>,
//! - each metric family has its HELP, TYPE and samples together and in that order, and
//! - no series appears twice.

use std::collections::{BTreeMap, BTreeSet};

/// One sample of a metric.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The metric name.
    pub name: String,
    /// The labels, by name.
    pub labels: BTreeMap<String, String>,
    /// The value.
    pub value: f64,
}

/// A parsed metrics page.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// The type of each metric, by name.
    pub kinds: BTreeMap<String, String>,
    /// All samples, in page order.
    pub samples: Vec<Sample>,
}

impl Page {
    /// Parses a metrics page.
    ///
    /// # Errors
    ///
    /// Returns the reason and the first invalid line.
    pub fn parse(text: &str) -> Result<Self, String> {
        if !text.is_empty() && !text.ends_with('\n') {
            return Err("the last line does not end with a newline".to_owned());
        }
        let mut parser = PageParser::default();
        for line in text.lines() {
            parser.parse_line(line).map_err(|reason| format!("{reason}: {line}"))?;
        }
        Ok(parser.page)
    }

    /// Returns the value of the first sample of `name` that has all of `labels`. The sample may have other labels too.
    #[must_use]
    pub fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let is_match = |sample: &&Sample| {
            let has_label =
                |(label, value): &(&str, &str)| sample.labels.get(*label).is_some_and(|found| found == value);
            sample.name == name && labels.iter().all(has_label)
        };
        self.samples.iter().find(is_match).map(|sample| sample.value)
    }
}

#[derive(Default)]
struct PageParser {
    page: Page,
    names_with_help: BTreeSet<String>,
    current: String,
    series: BTreeSet<String>,
}

impl PageParser {
    fn parse_line(&mut self, line: &str) -> Result<(), String> {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').ok_or("HELP has no text")?;
            if !is_name(name, true) || help.is_empty() || !self.names_with_help.insert(name.to_owned()) {
                return Err("HELP has an invalid metric name, has no text, or is a duplicate".into());
            }
            self.current = name.to_owned();
            return Ok(());
        }
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').ok_or("TYPE has no metric type")?;
            let is_known = ["counter", "gauge", "histogram", "summary", "untyped"].contains(&kind);
            if !is_known || name != self.current || self.page.kinds.insert(name.to_owned(), kind.to_owned()).is_some() {
                return Err("TYPE is unknown, does not follow its HELP, or is a duplicate".into());
            }
            if (kind == "counter") != name.ends_with("_total") {
                return Err("a metric name must end in _total if and only if it is a counter".into());
            }
            return Ok(());
        }
        if line.is_empty() || line.starts_with('#') {
            return Err("unexpected blank line or comment".into());
        }
        self.parse_sample(line)
    }

    fn parse_sample(&mut self, line: &str) -> Result<(), String> {
        let (series, value) = line.rsplit_once(' ').ok_or("sample has no value")?;
        let value = match value {
            "+Inf" => f64::INFINITY,
            "-Inf" => f64::NEG_INFINITY,
            "NaN" => f64::NAN,
            number if number.starts_with(|c: char| c.is_ascii_digit() || c == '-') => {
                number.parse().map_err(|_| "value is not a number")?
            }
            _ => return Err("value is not a number".into()),
        };
        let (name, labels) = match series.split_once('{') {
            None => (series, BTreeMap::new()),
            Some((name, rest)) => (name, labels(rest)?),
        };
        let kind = self.page.kinds.get(&self.current).map(String::as_str);
        let suffixes = if kind == Some("histogram") { &["_bucket", "_sum", "_count"][..] } else { &[""] };
        let is_in_family = name.strip_prefix(&self.current).is_some_and(|suffix| suffixes.contains(&suffix));
        if !is_name(name, true) || !is_in_family || kind.is_none() {
            return Err("sample does not follow its TYPE".into());
        }
        if kind == Some("counter") && value < 0.0 {
            return Err("counter is negative".into());
        }
        if !self.series.insert(format!("{name}{labels:?}")) {
            return Err("duplicate series".into());
        }
        self.page.samples.push(Sample { name: name.to_owned(), labels, value });
        Ok(())
    }
}

/// Parses the labels that follow the opening brace.
fn labels(mut rest: &str) -> Result<BTreeMap<String, String>, String> {
    let mut labels = BTreeMap::new();
    while rest != "}" {
        let (name, after) = rest.split_once("=\"").ok_or("label has no value")?;
        let (value, after) = quoted(after)?;
        if !is_name(name, false) || labels.insert(name.to_owned(), value).is_some() {
            return Err("invalid or duplicate label name".into());
        }
        rest = match after.strip_prefix(',') {
            Some(more) if more != "}" => more,
            Some(_) => return Err("trailing comma after the last label".into()),
            None => after,
        };
    }
    Ok(labels)
}

/// Returns the unescaped text up to the closing quote, and the remainder after it.
fn quoted(text: &str) -> Result<(String, &str), String> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '"' => return Ok((value, &text[index + 1..])),
            '\\' => match characters.next() {
                Some((_, escaped @ ('"' | '\\'))) => value.push(escaped),
                Some((_, 'n')) => value.push('\n'),
                _ => return Err("invalid escape sequence".into()),
            },
            other => value.push(other),
        }
    }
    Err("unterminated label value".into())
}

fn is_name(text: &str, may_have_colons: bool) -> bool {
    let is_name_start = |c: char| c.is_ascii_alphabetic() || c == '_' || (c == ':' && may_have_colons);
    text.starts_with(is_name_start) && text.chars().all(|c| is_name_start(c) || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_page_with_escapes() {
        let page = Page::parse(
            "# HELP a_total Words.\n# TYPE a_total counter\na_total{x=\"q\\\"\\\\\\n\",y=\"\"} 3\n# HELP b It.\n# TYPE b gauge\nb -1.5e3\n",
        )
        .unwrap();
        assert_eq!(page.value("a_total", &[("x", "q\"\\\n"), ("y", "")]), Some(3.0));
        assert_eq!(page.value("b", &[]), Some(-1500.0));
        assert_eq!((page.value("b", &[("x", "")]), page.kinds["b"].as_str()), (None, "gauge"));
    }

    #[test]
    fn rejects_what_promtool_rejects() {
        let bad = [
            "a 1\n",
            "# HELP a It.\n# TYPE a gauge\na 1",
            "# HELP a It.\n# TYPE a gauge\na 1\na 1\n",
            "# HELP a It.\n# TYPE a gauge\na one\n",
            "# HELP a It.\n# TYPE a gauge\na{x=1} 1\n",
            "# HELP a It.\n# TYPE a gauge\na{x=\"\\t\"} 1\n",
            "# HELP a It.\n# TYPE a gauge\na{x=\"\",x=\"\"} 1\n",
            "# HELP a It.\n# TYPE a gauge\n# HELP b It.\n# TYPE b gauge\na 1\n",
            "# HELP a It.\n# TYPE a counter\na 1\n",
            "# HELP a It.\n# TYPE a thing\na 1\n",
            "# HELP a_total It.\n# TYPE a_total counter\na_total -1\n",
            "# TYPE a gauge\na 1\n",
            "\n",
        ];
        for text in bad {
            assert!(Page::parse(text).is_err(), "{text}");
        }
    }
}
