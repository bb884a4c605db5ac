//! Recognizes what spreadsheets do to cells that nobody has edited.
//!
//! A spreadsheet parses each cell as a number, date or time if it can, and saves that value in its own
//! format and language. Two different strings that can stand for the same value are therefore not
//! taken for an edit.

use encoding_rs::WINDOWS_1252;

/// The number of digits that a spreadsheet stores.
const STORED_DIGITS: usize = 15;
/// The fewest digits to which the default cell format rounds a fraction.
const SHOWN_DIGITS: usize = 8;
/// The beginnings of each month's name in Western European languages.
const MONTHS: [&str; 12] = [
    "jan ene gen",
    "feb fév fev",
    "mar mär mrz mrt",
    "apr avr abr",
    "may mai mei maj mag",
    "jun juin giu",
    "jul juil lug",
    "aug aoû ago",
    "sep set",
    "oct okt ott out",
    "nov",
    "dec dez déc dic des",
];
/// The characters that follow the year, month and day in Chinese, Japanese and Korean.
const DATE_UNITS: [char; 6] = ['年', '月', '日', '년', '월', '일'];
/// The translations of `#N/A`, the only error value that does not end with a punctuation mark.
const NOT_AVAILABLE: &str = "N/A NV N/D N/B N/DISP I/T Н/Д YOK HIÁNYZIK SAKNAS PUUTTUU NENÍ_K_DISPOZICI Δ/Υ";
/// The number by which spreadsheets represent 1970-01-01.
const UNIX_EPOCH_DAY: u64 = 25_569;

/// Returns whether opening and saving a file can turn the cell `before` into the different cell `after`.
pub(super) fn is_reformatted(before: &str, after: &str) -> bool {
    before != after
        && (before.trim() == after
            || is_error(after)
            || is_garbled(before, after)
            || narrowed(before).eq(narrowed(after))
            || is_same_number(before, after)
            || day_number(before).is_some_and(|day| after.parse() == Ok(day))
            || Moment::parse(before).zip(Moment::parse(after)).is_some_and(|(old, new)| new.restates(&old)))
}

/// Returns whether `cell` is how a spreadsheet shows a failed formula, or a number that does not fit.
pub(super) fn is_error(cell: &str) -> bool {
    match cell.strip_prefix('#') {
        Some(name) => name.ends_with(['#', '!', '?']) || NOT_AVAILABLE.split(' ').any(|it| it == name),
        // LibreOffice also has numbered errors.
        None => cell.split_once(':').is_some_and(|(word, code)| {
            ["Err", "Error", "Fehler"].contains(&word)
                && code.trim().parse().is_ok_and(|code: u16| (501..550).contains(&code))
        }),
    }
}

/// Returns whether `before` was read or saved in the wrong encoding.
fn is_garbled(before: &str, after: &str) -> bool {
    // Windows replaces a Latin letter that its code page lacks with a similar one.
    let is_simplified =
        |old: char, new: char| ('\u{100}'..'\u{250}').contains(&old) && new.is_ascii_alphabetic();
    let is_kept_or_lost = |(old, new): (char, char)| {
        old == new || is_simplified(old, new) || (!old.is_ascii() && matches!(new, '?' | '\u{fffd}'))
    };
    WINDOWS_1252.decode_without_bom_handling(before.as_bytes()).0 == after
        || (before.chars().count() == after.chars().count()
            && before.chars().zip(after.chars()).all(is_kept_or_lost))
}

/// Replaces the full-width forms of East Asian input methods with their ASCII characters.
fn narrowed(text: &str) -> impl Iterator<Item = u32> {
    text.chars()
        .map(u32::from)
        .map(|code| if (0xff01..=0xff5e).contains(&code) { code - 0xfee0 } else { code })
}

fn is_same_number(before: &str, after: &str) -> bool {
    let readings = |text| ['.', ','].into_iter().filter_map(move |point| Number::parse(text, point));
    readings(before).any(|old| readings(after).any(|new| new.restates(&old)))
}

struct Number {
    value: f64,
    /// The digits without leading and trailing zeros.
    digits: String,
    is_scientific: bool,
}

impl Number {
    /// Parses `text` with the decimal separator `point`. The other separator may group thousands.
    fn parse(text: &str, point: char) -> Option<Self> {
        let text = text.trim_matches([' ', '\u{a0}', '%', '$', '€', '£']);
        // Accountants write negative numbers in parentheses.
        let negative =
            text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).map(|it| format!("-{it}"));
        let text = negative.as_deref().unwrap_or(text);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once(point).unwrap_or((mantissa, ""));
        let groups = whole.split(['.', ',', ' ', '\u{a0}', '\u{202f}']);
        if groups.clone().skip(1).any(|group| group.len() != 3) {
            return None;
        }
        let whole: String = groups.collect();
        Some(Self {
            value: format!("{whole}.{fraction}e{exponent}").parse().ok()?,
            digits: format!("{whole}{fraction}").trim_matches(['+', '-', '0']).to_owned(),
            is_scientific: mantissa != text,
        })
    }

    fn restates(&self, old: &Self) -> bool {
        let digits = self.digits.len();
        if digits >= old.digits.len() {
            return self.digits == old.digits && self.value == old.value;
        }
        let may_be_rounded = self.is_scientific
            || (digits >= SHOWN_DIGITS && old.value.fract() != 0.0)
            || (digits <= STORED_DIGITS && old.digits.len() > STORED_DIGITS);
        may_be_rounded
            && (self.value - old.value).abs() <= old.value.abs() * 10_f64.powf(1.0 - digits.max(3) as f64)
    }
}

/// Returns the number by which spreadsheets represent a date such as `2026-03-01`.
fn day_number(date: &str) -> Option<u64> {
    let midnight = humantime::parse_rfc3339(&format!("{date}T00:00:00Z")).ok()?;
    Some(midnight.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs() / 86_400 + UNIX_EPOCH_DAY)
}

/// A date, a time of day, or both.
#[derive(Default)]
struct Moment {
    /// The day, the month and the year without its century, in the order written.
    date: Vec<u32>,
    /// The hour and the minute.
    time: [u32; 2],
    second: Option<u32>,
    /// The characters between the numbers.
    layout: String,
    /// Whether a spreadsheet could have written this, unlike a version such as `2.4.1`.
    is_formatted: bool,
}

impl Moment {
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_lowercase();
        let mut moment = Self { layout: text.replace(|c: char| c.is_ascii_digit(), ""), ..Self::default() };
        let mut date = text.as_str();
        if let Some((head, _)) = text.split_once(':') {
            let (day, time) = text.split_at(head.trim_end_matches(|c: char| c.is_ascii_digit()).len());
            date = day.trim_end_matches('t');
            let mut parts =
                time.trim_end_matches([' ', 'a', 'p', 'm', 'z']).split(':').map(str::parse::<u32>);
            let hour = parts.next()?.ok()?;
            let hour =
                if time.ends_with('m') { hour % 12 + 12 * u32::from(time.ends_with("pm")) } else { hour };
            moment.time = [hour, parts.next()?.ok()?];
            moment.second = parts.next().transpose().ok()?;
            moment.is_formatted = true;
            if parts.next().is_some() {
                return None;
            }
        }
        let mut widths = Vec::new();
        moment.is_formatted |= date.contains(DATE_UNITS);
        for word in date.split(|c| "-/., ".contains(c) || DATE_UNITS.contains(&c)) {
            let (name, digits) = word.split_at(word.trim_end_matches(|c: char| c.is_ascii_digit()).len());
            if !name.is_empty() {
                let is_named = |names: &str| names.split(' ').any(|start| name.starts_with(start));
                moment.date.push((1..).zip(MONTHS).find(|(_, names)| is_named(names))?.0);
                moment.is_formatted |= name.chars().count() <= 4;
            }
            if !digits.is_empty() {
                moment
                    .date
                    .push(digits.parse::<u32>().ok().filter(|it| matches!(it, 0..100 | 1900..2100))? % 100);
                widths.push(digits.len());
            }
        }
        moment.is_formatted |= matches!(widths[..], [4, _, _] | [_, _, 4] | [2, 2, 2])
            || (matches!(widths[..], [_, _, 2]) && date.contains('/'));
        matches!(moment.date.len(), 0 | 2 | 3).then_some(moment)
    }

    fn restates(&self, old: &Self) -> bool {
        let mut unmatched = self.date.clone();
        let mut take =
            |part: &u32| unmatched.iter().position(|it| it == part).map(|at| unmatched.remove(at)).is_some();
        // A spreadsheet may add the current year. It reorders the parts only when it changes the layout.
        let is_same_date = self.date == old.date
            || (self.layout != old.layout && !old.date.is_empty() && old.date.iter().all(&mut take));
        let is_same_second = self.second.is_none_or(|second| second == old.second.unwrap_or(0));
        self.is_formatted && is_same_date && self.time == old.time && is_same_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pairs: &str, expected: bool) {
        for (before, after) in pairs.split('|').map(|pair| pair.trim().split_once('>').unwrap()) {
            assert_eq!(is_reformatted(before, after), expected, "{before} to {after}");
        }
    }

    #[test]
    fn changes_by_spreadsheets_are_recognized() {
        check(
            "1.10>1.1 | 1.10>1,1 | １２>12 | 2.0>2 | 01234>1234 | +4712>4712 | 1.000>1000 | 12E3>1.20E+04 | 5%>5.00%
            | 356938035643809>3,56938E+14 | 8947080012345678901>8947080012345670000 | 52.5200066123>52.52000661
            | 192.168.100.200>192168100200 | 2026-03-01>3/1/2026 | 2026-03-01>01.03.26 | 2026-03-01>46082
            | 1-2>2-Jan | 1.10>01. Okt | 2.4.1>02.04.2001 | 3/4>03/04/26 | MARCH1>1-Mar | 08:30>8:30
            | 14:05>02:05:00 PM | 2026-03-01T14:05:09>3/1/2026 14:05 | -a>#NAME? | Łódź>?ód? | Köln>KÃ¶ln
            | Łódź>Lódz | 1/2>1月2日 | (12)>-12",
            true,
        );
    }

    #[test]
    fn edits_are_not_mistaken_for_reformatting() {
        check(
            "1.10>1.11 | 1.10>1.10 | 10>100 | 5>-5 | 1.25>1.2 | 1.2>1.2.1 | 1.2.3>1.3.2 | 1/2>1/2/3 | oslo>Oslo
            | 356938035643809>356938035643810 | 8947080012345678901>8947080012345678902 | 08:30>08:31
            | 2026-03-01>2026-01-03 | 2026-03-01>3/2/2026 | 8:30 AM>8:30 PM | marketing-1>market-1
            | 00:11:22:33:44:55>00:11:22:33:44:56 | 10.0.0.1>10.0.1.0 | red>#f00 | Köln>Koln",
            false,
        );
    }
}
