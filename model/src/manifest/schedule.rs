//! Cron schedules, in UTC.

mod zone;

use std::sync::Arc;

use croner::{Cron, parser::CronParser};
use jiff::civil::{DateTime, datetime};
use jiff::{Timestamp, tz::TimeZone};

use self::zone::ZonedCron;
use crate::Time;

const MAX_LENGTH: usize = 512;
/// Begins a schedule that is not in UTC, as in `CRON_TZ=Europe/Berlin 0 3 * * *`.
const ZONE_PREFIX: &str = "CRON_TZ=";
/// The start of the search that checks whether a schedule is ever due. The croner crate searches up
/// to the year 5000, so starting shortly before that year quickly detects a date that does not
/// exist.
const VALIDATION_SEARCH_START: DateTime = datetime(4900, 1, 1, 0, 0, 0, 0);
const FIELDS: [&str; 5] = [
    "minute (0-59)",
    "hour (0-23)",
    "day (1-31)",
    "month (1-12 or JAN-DEC)",
    "weekday (0-7 or SUN-SAT)",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    text: String,
    /// `None` if it is never due.
    cron: Option<Arc<ZonedCron>>,
}

fleet_wire::text_value!(Schedule, |schedule| schedule.text, |text| Some(
    Self::unchecked(text.to_owned())
));

/// Why a schedule is invalid. The message does not quote the schedule, which may contain the value
/// of a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSchedule {
    #[error("is longer than {MAX_LENGTH} bytes")]
    TooLong,
    #[error("must have five fields (minute, hour, day, month, weekday), as in \"0 3 * * *\"")]
    FieldCount,
    #[error("has an invalid {0}")]
    Field(&'static str),
    #[error("is not supported; use five fields, @hourly, @daily, @weekly, @monthly or @yearly")]
    Shortcut,
    #[error("has an unknown time zone; use a name such as Europe/Berlin")]
    Zone,
}

impl Schedule {
    pub fn parse(text: &str) -> Result<Self, InvalidSchedule> {
        if text.len() > MAX_LENGTH {
            return Err(InvalidSchedule::TooLong);
        }
        let mut fields: Vec<&str> = text.split_whitespace().collect();
        let zone = match text.starts_with(ZONE_PREFIX) {
            true => {
                zone::find(&fields.remove(0)[ZONE_PREFIX.len()..]).ok_or(InvalidSchedule::Zone)?
            }
            false => TimeZone::UTC,
        };
        let every_hour = matches!(fields[..], ["@hourly"] | [_, "*" | "*/1" | "0-23", ..]);
        let cron = match fields[..] {
            [word] if word.starts_with('@') => compile(&fields).ok_or(InvalidSchedule::Shortcut),
            // A sixth field is accepted only as the year `*` of AWS cron syntax, which requires a
            // `?` as the day or the weekday. Without the `?`, the author probably meant seconds in
            // the first field.
            [_, _, _, _, _] | [_, _, "?", _, _, "*"] | [_, _, _, _, "?", "*"] => {
                compile(&fields[..5]).ok_or_else(|| invalid_field(&fields))
            }
            _ => Err(InvalidSchedule::FieldCount),
        }?;
        let occurs = cron
            .find_next_occurrence(&VALIDATION_SEARCH_START, true)
            .is_ok();
        Ok(Self {
            text: text.to_owned(),
            cron: occurs.then(|| {
                Arc::new(ZonedCron {
                    cron,
                    zone,
                    every_hour,
                })
            }),
        })
    }

    /// Accepts any text, such as one with `${NAME}`. It is never due unless it is valid.
    #[must_use]
    pub fn unchecked(text: String) -> Self {
        Self::parse(&text).unwrap_or(Self { text, cron: None })
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The first scheduled time after `time`.
    #[must_use]
    pub fn after(&self, time: Time) -> Option<Time> {
        let cron = self.cron.as_ref()?;
        from_timestamp(cron.after(to_timestamp(time)?)?)
    }

    /// The last scheduled time up to and including `time`.
    #[must_use]
    pub fn latest(&self, time: Time) -> Option<Time> {
        let cron = self.cron.as_ref()?;
        from_timestamp(cron.latest(to_timestamp(time)?)?)
    }

    /// Returns the text of a schedule in a time zone.
    #[must_use]
    pub fn text_in_zone(text: &str, zone: Option<&str>) -> String {
        match zone {
            None | Some("UTC" | "Etc/UTC") => text.to_owned(),
            Some(zone) => format!("{ZONE_PREFIX}{zone} {text}"),
        }
    }

    pub(crate) fn has_zone(&self) -> bool {
        self.text.starts_with(ZONE_PREFIX)
    }
}

fn compile(fields: &[&str]) -> Option<Cron> {
    // Kubernetes and Amazon accept `5/15` for `5-59/15`.
    let parser = CronParser::builder().sloppy_ranges(true).build();
    parser.parse(&fields.join(" ")).ok()
}

/// Finds the invalid field by parsing each one alone, because the errors of croner do not name it.
fn invalid_field(fields: &[&str]) -> InvalidSchedule {
    let invalid = (0..FIELDS.len()).find(|&index| {
        let mut alone = ["*"; FIELDS.len()];
        alone[index] = fields[index];
        compile(&alone).is_none()
    });
    InvalidSchedule::Field(invalid.map_or("field", |index| FIELDS[index]))
}

fn to_timestamp(time: Time) -> Option<Timestamp> {
    Timestamp::from_second(i64::try_from(time.0 / 1000).ok()?).ok()
}

fn from_timestamp(time: Timestamp) -> Option<Time> {
    u64::try_from(time.as_millisecond()).ok().map(Time)
}
