//! `scale.schedule`: times in which a service has a higher minimum.

use fleet_wire::Wire;

use super::Schedule;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ScheduledMinimum {
    #[wire(1)]
    pub start: Schedule,
    #[wire(2)]
    pub end: Schedule,
    #[wire(3)]
    pub min: u32,
}
