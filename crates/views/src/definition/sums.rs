//! Sums of floats that do not depend on the order of their terms, so that a stored total can
//! subtract exactly what it has added.
//!
//! A number is split into integers: its digits in base 2^32, two on each side of the point. Those
//! are summed separately. The database and a scan do this with the same operations.

/// The numbers that can be split are smaller than this in magnitude.
pub(crate) const SUMMED_MAX: f64 = 1e18;
const BASE: f64 = 4_294_967_296.0;
const BASE_IN_SQL: &str = "4294967296e0";

/// A sum of floats.
#[derive(Default)]
pub(crate) struct FloatSum {
    digits: [i128; 4],
    /// The sum of the numbers that are too large, and of what is below the last digit.
    rest: f64,
}

impl FloatSum {
    pub(crate) fn add(&mut self, number: f64) {
        if number.abs() >= SUMMED_MAX {
            self.rest += number;
            return;
        }
        let mut scaled = number / BASE;
        for digit in &mut self.digits {
            *digit += scaled as i128;
            scaled = scaled.fract() * BASE;
        }
        self.rest += scaled / BASE.powi(3);
    }

    pub(crate) fn add_integer(&mut self, integer: i128) {
        self.digits[0] += integer / (1 << 32);
        self.digits[1] += integer % (1 << 32);
    }

    pub(crate) fn value(&self) -> f64 {
        let [high, low, first, second] = self.digits.map(|digit| digit as f64);
        high * BASE + low + (first + second / BASE) / BASE + self.rest
    }
}

/// The SQL for the digits of a number. `truncate` converts an expression to an integer.
pub(crate) fn digits_in_sql(number: &str, truncate: impl Fn(&str) -> String) -> Vec<String> {
    let mut scaled = format!("{number} / {BASE_IN_SQL}");
    let next = |_| {
        let digit = truncate(&scaled);
        scaled = format!("({scaled} - {digit}) * {BASE_IN_SQL}");
        digit
    };
    (0..4).map(next).collect()
}

/// The SQL for [`FloatSum::value`], given the sums of the digits.
pub(crate) fn value_in_sql([high, low, first, second]: &[String; 4]) -> String {
    let base = BASE_IN_SQL;
    format!("({high} * {base} + {low} + ({first} + {second} / {base}) / {base})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(numbers: &[f64]) -> f64 {
        let mut sum = FloatSum::default();
        numbers.iter().for_each(|number| sum.add(*number));
        sum.value()
    }

    #[test]
    fn sums_do_not_drift() {
        assert_eq!(sum(&[0.1; 10]), 1.0);
        assert_eq!(sum(&[1e17, 19.99, -1e17]), 19.99);
        for number in [0.1, -19.99, 123_456_789.125, 1e-30, -1e300] {
            assert_eq!(sum(&[number]), number);
        }
    }
}
