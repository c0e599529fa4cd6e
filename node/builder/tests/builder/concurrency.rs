//! Builds that run at the same time on one node.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::harness::{BASE, Node, wait_for};
use crate::registry::{Image, response};

#[test]
fn the_steps_of_two_apps_overlap_and_each_image_has_its_own_files() {
    static WAITING: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    const APPS: [&str; 2] = ["shop", "blog"];
    let Some(mut node) = Node::new() else { return };
    // A step ends only when both have begun.
    Image::default().serve("0.0.0.0:5000", |_, request| {
        let mut waiting = WAITING.lock().unwrap();
        waiting.extend(APPS.iter().filter(|app| request.contains(**app)));
        response(if waiting.len() == 2 { 200 } else { 503 }, "", b"")
    });
    let jobs = APPS.map(|app| {
        node.select_app(app);
        let job = node.start_build(&format!(
            "{BASE}RUN echo {app} >/before; \
             until wget -qO- http://192.0.2.1:5000/{app}; do sleep 0.1; done; cp /before /after\n"
        ));
        wait_for("the step", || WAITING.lock().unwrap().contains(app));
        job
    });
    for (app, job) in APPS.into_iter().zip(jobs) {
        node.select_app(app);
        let built = node.finish(job).unwrap();
        node.store(&built);
        let files = node.sh("cat layers/*/before layers/*/after");
        assert_eq!(files, format!("{app}\n{app}"));
    }
}
