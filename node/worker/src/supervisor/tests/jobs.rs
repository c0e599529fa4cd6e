//! A job starts at most once.

use fleet_model::ids::FrontendId;
use fleet_proto::internal as stored;

use super::fake::{Place, full, reach, run};
use crate::assignment::{Assignment, Job};
use crate::runtime::JobSession;
use crate::supervisor::observed::Phase;
use crate::supervisor::resume::resume;
use crate::supervisor::stage::Stage;

fn job(may_start: bool) -> Assignment {
    Assignment {
        job: Some(Job {
            may_start,
            literal: true,
            session: JobSession::default(),
        }),
        ..run(1)
    }
}

fn starts(place: &Place) -> usize {
    let starts = place.machine.starts.lock().unwrap();
    starts.iter().filter(|(id, _)| *id == FrontendId(1)).count()
}

#[tokio::test]
async fn a_job_waits_for_permission() {
    let place = Place::new();
    let supervisor = place.start().await;
    supervisor.obey(full(1, vec![job(false)])).await.unwrap();
    reach(&supervisor, 1, Phase::Starting).await;
    // A frontend that is assigned later overtakes it.
    supervisor
        .obey(full(2, vec![job(false), run(2)]))
        .await
        .unwrap();
    reach(&supervisor, 2, Phase::Healthy).await;
    assert_eq!(starts(&place), 0);
    supervisor.obey(full(3, vec![job(true)])).await.unwrap();
    reach(&supervisor, 1, Phase::Healthy).await;
    assert_eq!(starts(&place), 1);
}

#[tokio::test]
async fn a_job_that_is_missing_from_the_ledger_does_not_start() {
    let place = Place::new();
    let supervisor = place.start().await;
    supervisor.obey(full(1, vec![job(true)])).await.unwrap();
    reach(&supervisor, 1, Phase::Failed).await;
    assert_eq!(starts(&place), 0);
}

#[tokio::test]
async fn after_a_reboot_a_job_starts_only_if_it_cannot_have_run() {
    let resumed = |start_asked| {
        let stored = stored::LedgerFrontend {
            assignment: Some((&job(true)).into()),
            start_asked,
            ..Default::default()
        };
        resume(stored, None, false, fleet_local::clock::now()).unwrap()
    };
    assert_eq!(*resumed(false).stage(), Stage::Accepted);
    assert_eq!(resumed(true).phase(), Phase::Failed);
}
