//! Compares the mounts of a manifest with the `VOLUME` paths of its images.

use fleet_model::build::Build;
use fleet_model::manifest::Completion;

/// Returns a warning for each service whose image has a `VOLUME` outside the service's mounts.
pub(super) fn lost_volumes(build: &Build) -> Vec<String> {
    let services = build.manifest.services.iter();
    let warnings = services.filter_map(|(name, service)| {
let paths = build.image_of(name).filter(|_| service.runtime.lifetime.completion != Completion::Required)?.unmounted_volumes(service).join(", ");
        (!paths.is_empty()).then(|| {
            format!(
                "the image of service {name} keeps data in {paths} (VOLUME), which is lost whenever \
                 a frontend is replaced; add it to the service's volumes, with scale: 1 and \
                 singleton: true, or mount an emptyDir there if the files are temporary"
            )
        })
    });
    warnings.collect()
}
#[cfg(test)]
mod tests {
    #[test]
    fn only_a_mount_at_or_above_a_volume_keeps_it() {
        let manifest = crate::parse("services: {db: {volumes: [/a, /b/data, /c]}}").unwrap();
        let image = fleet_model::build::image::Image { id: fleet_model::ids::Digest::parse(&"0".repeat(64)).unwrap(), pinned: None, architecture: String::new(), layers: Vec::new(), port: None,
config: r#"{"config": {"Volumes": {"/a/": {}, "/a/data": {}, "/b": {}, "/cd": {}, "/tmp": {}}}}"#.into() };
        assert_eq!(
            image.unmounted_volumes(manifest.services.values().next().unwrap()),
            ["/b", "/cd"]
        );
    }
}
