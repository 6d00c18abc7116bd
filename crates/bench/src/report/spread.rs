//! Summarizes measurements and formats numbers.

/// The median and range of a set of values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spread {
    pub(super) median: f64,
    pub(super) lowest: f64,
    pub(super) highest: f64,
}

impl Spread {
    pub(super) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        let median = f64::midpoint(values[last / 2], values[values.len() / 2]);
        Some(Self { median, lowest: values[0], highest: values[last] })
    }

    /// Formats the median, followed by the range unless its ends round to the same number.
    pub(super) fn show(self, decimals: usize) -> String {
        let [median, lowest, highest] = [self.median, self.lowest, self.highest].map(|value| number(value, decimals));
        if lowest == highest { median } else { format!("{median} ({lowest}–{highest})") }
    }
}

/// Formats a number with thousands separators. Zero never has a minus sign.
pub(crate) fn number(value: impl Into<f64>, decimals: usize) -> String {
    let mut text = format!("{:.decimals$}", value.into());
    if text.bytes().all(|byte| b"-0.".contains(&byte)) {
        text.retain(|sign| sign != '-');
    }
    let digits = usize::from(text.starts_with('-'))..text.find('.').unwrap_or(text.len());
    for index in digits.skip(1).rev().skip(2).step_by(3) {
        text.insert(index, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_median_and_range() {
        assert_eq!(Spread::of([4.0, 1.0, 2.0, 9.0]).unwrap().show(1), "3.0 (1.0–9.0)");
        assert_eq!(Spread::of([7.0, 7.1]).unwrap().show(0), "7");
        assert_eq!(Spread::of([]), None);
    }

    #[test]
    fn separates_thousands_and_omits_sign_of_zero() {
        let formatted = [-0.01, -100.0, 999.99, 1_234_567.0].map(|value| number(value, 1));
        assert_eq!(formatted, ["0.0", "-100.0", "1,000.0", "1,234,567.0"]);
    }
}
