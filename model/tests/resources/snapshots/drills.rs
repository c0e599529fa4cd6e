//! Drills load each resource and volume from the bucket, and change nothing.

use fleet_model::{
    command::{Code, DrillCommand, OffsiteCommand, TransferStep},
    plan::transfers::Direction,
    rules::{archives, drills},
    status,
    time::Millis,
};

use super::{HOUR, Shop, failed, shop};

impl Shop {
    fn drill(&mut self, command: DrillCommand) -> Result<(), Code> {
        self.offsite_command(OffsiteCommand::Drill(command))
    }
}

#[test]
fn a_drill_loads_only_what_the_bucket_has_and_leaves_nothing() {
    let mut shop = shop();
    assert_eq!(shop.drill(DrillCommand::Begin), Err(Code::NoData));
    shop.take_snapshot("uploaded", None);
    shop.set_bucket("s3://a", 1, None).unwrap();
    shop.upload(shop.attempt()).unwrap();
    shop.take_snapshot("later", None);
    let before = shop.state().clone();
    shop.drill(DrillCommand::Begin).unwrap();
    for _ in 0..2 {
        let (work, task) = shop.begin_next_task().unwrap();
        assert!(matches!(task.direction, Direction::Download { .. }));
        shop.jump_ahead(2);
        shop.step(work, TransferStep::Loaded).unwrap();
    }
    assert_eq!(shop.offsite().drills.passed.unwrap().1, Millis::seconds(4));
    let snapshots =
        drills::outcomes(shop.state()).map(|it| it.2.unwrap().snapshot.as_ref().unwrap().as_str());
    assert_eq!(Vec::from_iter(snapshots), ["uploaded"; 2]);
    assert_eq!(
        (&shop.state().resources, &shop.state().volumes),
        (&before.resources, &before.volumes)
    );
}

#[test]
fn a_failed_drill_is_a_problem_until_a_scheduled_one_passes_with_a_new_base_backup() {
    let mut shop = Shop::archived();
    shop.archive_day(1);
    shop.archive_day(2);
    shop.run_all_transfers();
    shop.upload(shop.attempt()).unwrap();
    let every = |hours| DrillCommand::Schedule {
        every: Some(Millis::seconds(hours * HOUR)),
    };
    assert_eq!(shop.drill(every(0)), Err(Code::InvalidValue));
    shop.drill(every(168)).unwrap();
    let began = shop.offsite().drills.began.unwrap();
    shop.end_next_task(failed("a segment is missing"));
    let problem = |shop: &Shop| status::offsite::problem(shop.state(), began).map(|it| it.detail);
    assert!(
        problem(&shop)
            .unwrap()
            .contains("resource main of shop/prod: a segment is missing")
    );
    let archive = shop.main().archives.open().unwrap();
    assert!(archives::needs_base(archive, archive.bases[1].ended));
    assert_eq!(
        drills::next_step_at(shop.state()),
        Some(began.plus(Millis::seconds(6 * HOUR)))
    );

    shop.archive_day(3);
    shop.run_all_transfers();
    assert_eq!(problem(&shop), None);
    assert!(!shop.main().archives.open().unwrap().is_suspect);
}
