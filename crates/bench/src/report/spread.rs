//! Several figures as one, and how numbers are written.

/// The middle of some figures, and their ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spread {
    pub(super) median: f64,
    pub(super) lowest: f64,
    pub(super) highest: f64,
}

impl Spread {
    pub(super) fn of(figures: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut figures: Vec<f64> = figures.into_iter().collect();
        figures.sort_by(f64::total_cmp);
        let last = figures.len().checked_sub(1)?;
        let median = f64::midpoint(figures[last / 2], figures[figures.len() / 2]);
        Some(Self { median, lowest: figures[0], highest: figures[last] })
    }

    /// The median, and the range where there is one to be seen.
    pub(super) fn show(self, decimals: usize) -> String {
        let [median, lowest, highest] = [self.median, self.lowest, self.highest].map(|value| number(value, decimals));
        if lowest == highest { median } else { format!("{median} ({lowest}–{highest})") }
    }
}

/// With commas between the thousands, and no sign before a zero.
pub(crate) fn number(value: impl Into<f64>, decimals: usize) -> String {
    let mut text = format!("{:.decimals$}", value.into());
    if text.bytes().all(|byte| b"-0.".contains(&byte)) {
        text.retain(|sign| sign != '-');
    }
    let digits = usize::from(text.starts_with('-'))..text.find('.').unwrap_or(text.len());
    for place in digits.skip(1).rev().skip(2).step_by(3) {
        text.insert(place, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_median_stands_between_the_two_in_the_middle() {
        assert_eq!(Spread::of([4.0, 1.0, 2.0, 9.0]).unwrap().show(1), "3.0 (1.0–9.0)");
        assert_eq!(Spread::of([7.0, 7.1]).unwrap().show(0), "7");
        assert_eq!(Spread::of([]), None);
    }

    #[test]
    fn thousands_are_set_apart_and_zero_has_no_sign() {
        let written = [-0.01, -100.0, 999.99, 1_234_567.0].map(|value| number(value, 1));
        assert_eq!(written, ["0.0", "-100.0", "1,000.0", "1,234,567.0"]);
    }
}
