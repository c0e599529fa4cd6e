//! Reports how far a restored cluster is with its data.

use fleet_model::{
    State, Time,
    status::restored::{self, DataStatus},
};
use fleet_proto::v1::{self, RestoredDataStatus as Status};

use crate::store::coverage;

pub(super) fn data(state: &State, now: Time) -> v1::GetRestoredDataResponse {
    let data = restored::data(state, now)
        .into_iter()
        .map(|(data, status)| {
            let (status, reason) = match status {
                DataStatus::Loading => (Status::Loading, String::new()),
                DataStatus::Blocked(reason) => (Status::Blocked, reason),
                DataStatus::Loaded => (Status::Loaded, String::new()),
                DataStatus::BehindArchive(advice) => (Status::Loaded, advice),
                DataStatus::Older(reason) => (Status::Older, reason),
                DataStatus::Intact => (Status::Intact, String::new()),
                DataStatus::Failed(reason) => (Status::Failed, reason),
                DataStatus::Lost => (Status::Lost, String::new()),
            };
            v1::RestoredData {
                data: Some(coverage::data_to_api(&data)),
                status: status.into(),
                reason,
            }
        });
    v1::GetRestoredDataResponse {
        paused: state.is_paused(),
        data: data.collect(),
    }
}
