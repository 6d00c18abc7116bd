//! Converts between calendar dates and days since 1970-01-01.
//!
//! PostgreSQL and `java.time` use the proleptic Gregorian calendar. `java.util.Date` and `java.sql` use the Julian
//! calendar before [`FIRST_GREGORIAN_DAY`].
//!
//! The arithmetic starts each year on 1 March. The leap day is then the last day of the year, and the month lengths
//! repeat every five months (153 days).

const DAYS_IN_4_YEARS: i64 = 1461;
const DAYS_IN_400_YEARS: i64 = 146_097;

/// The number of days from 1 March of the Gregorian year 0 to 1970-01-01.
const GREGORIAN_EPOCH_OFFSET: i64 = 719_468;
/// The number of days from 1 March of the Julian year 0 to 1970-01-01.
const JULIAN_EPOCH_OFFSET: i64 = 719_470;

/// 1582-10-15, the day on which `java.util.GregorianCalendar` switches from the Julian to the Gregorian calendar.
pub(crate) const FIRST_GREGORIAN_DAY: i64 = Date { year: 1582, month: 10, day: 15 }.gregorian_days();

/// A date in the Gregorian or the Julian calendar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Date {
    /// The astronomical year, in which 0 is 1 BC.
    pub(crate) year: i64,
    /// From 1 to 12.
    pub(crate) month: i64,
    /// From 1 to 31.
    pub(crate) day: i64,
}

impl Date {
    /// Returns the Gregorian date that is `unix_days` days after 1970-01-01.
    pub(crate) const fn gregorian(unix_days: i64) -> Self {
        let days = unix_days + GREGORIAN_EPOCH_OFFSET;
        let day_of_cycle = days.rem_euclid(DAYS_IN_400_YEARS);
        let year_of_cycle = (day_of_cycle - day_of_cycle / 1460 + day_of_cycle / 36_524 - day_of_cycle / 146_096) / 365;
        let day_of_year = day_of_cycle - (365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100);
        Self::from_march_based(days.div_euclid(DAYS_IN_400_YEARS) * 400 + year_of_cycle, day_of_year)
    }

    /// Returns the Julian date that is `unix_days` days after 1970-01-01 (Gregorian).
    pub(crate) const fn julian(unix_days: i64) -> Self {
        let days = unix_days + JULIAN_EPOCH_OFFSET;
        let day_of_cycle = days.rem_euclid(DAYS_IN_4_YEARS);
        let year_of_cycle = (day_of_cycle - day_of_cycle / 1460) / 365;
        Self::from_march_based(days.div_euclid(DAYS_IN_4_YEARS) * 4 + year_of_cycle, day_of_cycle - 365 * year_of_cycle)
    }

    /// Interprets the date as Gregorian and returns the days since 1970-01-01.
    pub(crate) const fn gregorian_days(self) -> i64 {
        let (year, day_of_year) = self.to_march_based();
        let year_of_cycle = year.rem_euclid(400);
        let day_of_cycle = 365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100 + day_of_year;
        year.div_euclid(400) * DAYS_IN_400_YEARS + day_of_cycle - GREGORIAN_EPOCH_OFFSET
    }

    /// Interprets the date as Julian and returns the days since 1970-01-01 (Gregorian).
    pub(crate) const fn julian_days(self) -> i64 {
        let (year, day_of_year) = self.to_march_based();
        365 * year + year.div_euclid(4) + day_of_year - JULIAN_EPOCH_OFFSET
    }

    /// Builds a date from a year that starts on 1 March and a zero-based day of that year.
    const fn from_march_based(year: i64, day_of_year: i64) -> Self {
        let month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * month + 2) / 5 + 1;
        if month < 10 { Self { year, month: month + 3, day } } else { Self { year: year + 1, month: month - 9, day } }
    }

    /// Returns the year that starts on 1 March and the zero-based day of that year.
    const fn to_march_based(self) -> (i64, i64) {
        let (year, month) = if self.month > 2 { (self.year, self.month - 3) } else { (self.year - 1, self.month + 9) };
        (year, (153 * month + 2) / 5 + self.day - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_round_trip_in_both_calendars() {
        for days in (-2_500_000..4_000_000).step_by(97).chain([-719_163, -719_162, 0, 2_145_042_905]) {
            assert_eq!(Date::gregorian(days).gregorian_days(), days);
            assert_eq!(Date::julian(days).julian_days(), days);
        }
    }

    #[test]
    fn first_gregorian_day_follows_julian_4_october_1582() {
        assert_eq!(FIRST_GREGORIAN_DAY, -141_427);
        assert_eq!(Date::julian(FIRST_GREGORIAN_DAY - 1), Date { year: 1582, month: 10, day: 4 });
    }
}
