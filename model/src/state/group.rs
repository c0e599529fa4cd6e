//! An index of the frontends of one service of one loaded release.
//!
//! It is updated with every change of a frontend, so that the planner examines only the slots that
//! need attention.

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::FrontendId,
    process::frontend::{Desired, Frontend, Phase},
};

/// The frontends of one service of one loaded release. "Wanted" means [`Desired::Run`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The wanted frontends, by slot.
    slots: OrdMap<u32, OrdSet<FrontendId>>,
    /// The slots with several wanted frontends, or with one that is neither healthy nor starting.
    unsettled: OrdSet<u32>,
    /// The wanted frontends that are not healthy, and whether each is still starting.
    not_healthy: OrdMap<FrontendId, bool>,
    /// The number of all frontends, wanted or not.
    members: u32,
    live: u32,
    live_wanted: u32,
    healthy: u32,
}

impl Group {
    pub(super) fn add(&mut self, frontend: &Frontend) {
        self.members += 1;
        self.live += u32::from(frontend.is_live());
        self.healthy += u32::from(frontend.healthy());
        if frontend.desired != Desired::Run {
            return;
        }
        self.live_wanted += u32::from(frontend.is_live());
        self.slots
            .entry(frontend.slot)
            .or_default()
            .insert(frontend.id);
        if frontend.observed.phase != Phase::Healthy {
            let starting = frontend.observed.phase < Phase::Healthy;
            self.not_healthy.insert(frontend.id, starting);
        }
        self.update_unsettled(frontend.slot);
    }

    pub(super) fn remove(&mut self, frontend: &Frontend) {
        self.members -= 1;
        self.live -= u32::from(frontend.is_live());
        self.healthy -= u32::from(frontend.healthy());
        if frontend.desired != Desired::Run {
            return;
        }
        self.live_wanted -= u32::from(frontend.is_live());
        if let Some(occupants) = self.slots.get_mut(&frontend.slot) {
            occupants.remove(&frontend.id);
            if occupants.is_empty() {
                self.slots.remove(&frontend.slot);
            }
        }
        self.not_healthy.remove(&frontend.id);
        self.update_unsettled(frontend.slot);
    }

    fn update_unsettled(&mut self, slot: u32) {
        let settled = self.slots.get(&slot).is_none_or(|occupants| {
            let ok = |id: &FrontendId| self.not_healthy.get(id).is_none_or(|starting| *starting);
            occupants.len() == 1 && occupants.iter().all(ok)
        });
        if settled {
            self.unsettled.remove(&slot);
        } else {
            self.unsettled.insert(slot);
        }
    }

    /// Returns the number of live frontends: those that have not ended and are not lost.
    #[must_use]
    pub fn live(&self) -> u32 {
        self.live
    }

    /// Returns the number of live frontends that are wanted.
    #[must_use]
    pub fn live_wanted(&self) -> u32 {
        self.live_wanted
    }

    /// Returns the number of healthy frontends that are wanted.
    #[must_use]
    pub fn healthy(&self) -> u32 {
        self.healthy
    }

    /// Returns the wanted frontends in a slot.
    pub fn in_slot(&self, slot: u32) -> impl Iterator<Item = FrontendId> {
        self.slots.get(&slot).into_iter().flatten().copied()
    }

    /// Returns the healthy frontends that are wanted, in slot order.
    pub fn ready(&self) -> impl Iterator<Item = FrontendId> {
        let wanted = self.slots.values().flatten().copied();
        wanted.filter(|id| !self.not_healthy.contains_key(id))
    }

    /// Returns the slots with wanted frontends.
    pub fn slots(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.slots.keys().copied()
    }

    /// Returns the wanted frontends that are not healthy, oldest first.
    pub fn not_healthy(&self) -> impl Iterator<Item = FrontendId> {
        self.not_healthy.keys().copied()
    }

    /// Returns the slots with several wanted frontends, or with one that is neither healthy nor
    /// starting, in order.
    pub fn unsettled(&self) -> impl Iterator<Item = u32> {
        self.unsettled.iter().copied()
    }

    /// Returns the slots above `count` that have wanted frontends, in order.
    pub fn slots_above(&self, count: u32) -> impl DoubleEndedIterator<Item = u32> {
        self.slots.range(count + 1..).map(|(slot, _)| *slot)
    }

    /// Returns the slots from 1 to `count` without a wanted frontend, in order. In the usual case
    /// without gaps, the cost is proportional to the result.
    #[must_use]
    pub fn vacant(&self, count: u32) -> Vec<u32> {
        let beyond = self.slots_above(count).count();
        let occupied = (self.slots.len() - beyond) as u32;
        if occupied == count {
            return Vec::new();
        }
        let last = self.slots.range(..=count).next_back();
        let last = last.map_or(0, |(slot, _)| *slot);
        if last == occupied {
            return (occupied + 1..=count).collect();
        }
        (1..=count)
            .filter(|slot| !self.slots.contains_key(slot))
            .collect()
    }

    /// Whether it consists of one healthy frontend in each slot from 1 to `count`.
    pub(crate) fn is_complete(&self, count: u32) -> bool {
        [self.members, self.healthy, self.slots.len() as u32] == [count; 3]
            && self.slots.get_max().is_some_and(|(last, _)| *last == count)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members == 0
    }
}
