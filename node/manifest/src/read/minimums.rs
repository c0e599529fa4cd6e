//! `scale.schedule`.

use fleet_model::manifest::{Schedule, ScheduledMinimum};

use super::super::{ManifestError, fields::Fields, node::Node, values};

const MAX_ENTRIES: usize = 16;

pub(super) fn read(scale: &Fields<'_>) -> Result<Vec<ScheduledMinimum>, ManifestError> {
    let entries = scale.list("schedule");
    if let Some(extra) = entries.get(MAX_ENTRIES) {
        return Err(extra.error(format!("a schedule has at most {MAX_ENTRIES} entries")));
    }
    entries.iter().map(entry).collect()
}

fn entry(node: &Node) -> Result<ScheduledMinimum, ManifestError> {
    let fields = Fields::of(node);
    let missing = || node.error("an entry of a schedule needs start, end and min");
    let schedule = |name: &str| {
        let node = fields.get(name).ok_or_else(missing)?;
        let zone = fields.text("timezone");
        let text = Schedule::text_in_zone(&values::text(node, name)?, zone.as_deref());
        Schedule::parse(&text).map_err(|error| node.error(format!("{name} {error}")))
    };
    let (start, end) = (schedule("start")?, schedule("end")?);
    if start == end {
        return Err(node.error("start and end are equal, so the entry would never apply"));
    }
    let min = fields.number("min").ok_or_else(missing)?;
    Ok(ScheduledMinimum { start, end, min })
}
