use fleet_proto::v1::{Build, BuildImage, BuildLogsResponse, BuildStatus, CreateBuildResponse};
use indicatif::HumanBytes;
use serde::Serialize;

use super::{List, PromotionView, enum_name, release_cell};
use crate::output::{Block, Table, Time, escape, escape_lines};

/// The maximum length of a message in the table.
const MESSAGE_WIDTH: usize = 32;

/// `release list` and `builds`.
pub(crate) type BuildList = List<BuildView>;

/// `builds info`.
#[derive(Debug, Serialize)]
pub(crate) struct BuildView {
    /// The commit name: an abbreviated Git hash, such as `8ef9d2f`.
    name: String,
    id: String,
    /// CREATING, AVAILABLE, FAILED.
    status: String,
    /// `status` in the words that `fleet builds` prints: running, complete or failed.
    state: &'static str,
    /// Why the build failed; empty otherwise.
    reason: String,
    /// Why it waits for a worker.
    #[serde(skip_serializing_if = "String::is_empty")]
    queue_reason: String,
    /// The first line of the commit message, or the user's message.
    message: String,
    /// The commit hash with the commit message, or the user's description.
    description: String,
    /// The first release of this build; empty if there is none.
    release_id: String,
    commit: String,
    /// The digest of the build's archive. `size` is its length in bytes.
    sha256: String,
    size: u64,
    /// The environments in which a release of this build is loaded.
    loaded_in: Vec<String>,
    images: Vec<ImageView>,
    created: Time,
    updated: Time,
}

#[derive(Debug, Serialize)]
struct ImageView {
    services: Vec<String>,
    /// The path of a Dockerfile, an image reference, or the name of an upload.
    source: String,
    /// Empty until the image is built or pulled.
    id: String,
    architecture: String,
    layers: u32,
    /// The compressed size of all layers in bytes.
    size: u64,
}

impl From<&BuildImage> for ImageView {
    fn from(image: &BuildImage) -> Self {
        Self {
            services: image.services.clone(),
            source: image.source.clone(),
            id: image.id.clone(),
            architecture: image.architecture.clone(),
            layers: image.layers,
            size: image.size,
        }
    }
}

impl From<&Build> for BuildView {
    fn from(build: &Build) -> Self {
        Self {
            name: build.name.clone(),
            id: build.id.clone(),
            status: enum_name(build.status().as_str_name(), "BUILD_STATUS_"),
            state: match build.status() {
                BuildStatus::Creating => "running",
                BuildStatus::Available => "complete",
                BuildStatus::Failed => "failed",
                BuildStatus::Unspecified => "unknown",
            },
            reason: build.reason.clone(),
            queue_reason: build.queue_reason.clone(),
            message: build.message.clone(),
            description: build.description.clone(),
            release_id: build.release_id.clone(),
            commit: build.commit.clone(),
            sha256: build.sha256.clone(),
            size: build.size,
            loaded_in: build.loaded_in.clone(),
            images: build.images.iter().map(ImageView::from).collect(),
            created: Time(build.created),
            updated: Time(build.updated),
        }
    }
}

impl BuildList {
    /// Returns the table of `fleet builds`, which lists builds by id.
    pub(crate) fn table(&self, now_ms: u64, wide: bool) -> String {
        let release = |b: &BuildView| release_cell(&b.release_id, &b.name, wide, &b.release_id);
        Table::plain(&self.0)
            .column("ID", |build| &build.id)
            .column("STATUS", |build| build.state)
            .column("RELEASE", release)
            .column("STARTED", |build| build.created.ago(now_ms))
            .column("ELAPSED", BuildView::elapsed)
            .column("DESCRIPTION", |build| &build.description)
            .render()
    }

    /// Returns the table of `fleet release list`, which lists builds by commit name.
    pub(crate) fn table_by_name(&self, wide: bool) -> String {
        let table = Table::ruled(&self.0)
            .column("name", |build| &build.name)
            .column("status", |build| &build.status)
            .column("modified", |build| build.updated)
            .column("message", |build| truncate(&build.message))
            .column("loaded in", |build| build.loaded_in.join(", "))
            .column("id", |build| &build.id)
            .only_if(wide);
        let mut reasons = String::new();
        for build in &self.0 {
            for (i, line) in escape_lines(&build.reason).iter().enumerate() {
                if i == 0 {
                    reasons.push_str(&format!("\n{} FAILED: {line}\n", escape(&build.name)));
                } else {
                    reasons.push_str(&format!("  {line}\n"));
                }
            }
        }
        table.render() + &reasons
    }
}

impl BuildView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("Id", &self.id);
        block.row("Status", self.state);
        block.row("Release", &self.release_id);
        block.row("Description", &self.description);
        block.row("Started", self.created.to_the_second());
        block.row("Elapsed", self.elapsed());
        let mut reason = String::new();
        for line in escape_lines(&self.reason) {
            reason.push_str(&format!("{line}\n"));
        }
        block.render_plain() + &reason + &self.images()
    }

    fn images(&self) -> String {
        let if_built = |image: &ImageView, text: String| match image.id.is_empty() {
            true => "-".to_owned(),
            false => text,
        };
        let table = Table::plain(&self.images)
            .column("SERVICES", |i| i.services.join(", "))
            .column("IMAGE", |i| if_built(i, format!("{:.12}", i.id)))
            .column("ARCH", |i| if_built(i, i.architecture.clone()))
            .column("LAYERS", |i| if_built(i, i.layers.to_string()))
            .column("SIZE", |i| if_built(i, HumanBytes(i.size).to_string()))
            .column("SOURCE", |i| &i.source);
        table.render_below("\n")
    }

    /// Returns the duration of a finished build.
    fn elapsed(&self) -> String {
        match self.state {
            "complete" | "failed" => self.created.duration_until(self.updated),
            _ => String::new(),
        }
    }
}

/// `build` and `deploy`.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedBuildView {
    pub(crate) app: String,
    pub(crate) environment: String,
    pub(crate) build_id: String,
    /// The commit name of the build.
    build: String,
    pub(crate) release_id: String,
    /// The index of the command in the Raft log.
    log_index: u64,
    notices: Vec<String>,
    pub(crate) promotion: Option<PromotionView>,
}

impl From<&CreateBuildResponse> for CreatedBuildView {
    fn from(response: &CreateBuildResponse) -> Self {
        let receipt = response.receipt.clone().unwrap_or_default();
        let build = response.build.clone().unwrap_or_default();
        Self {
            app: receipt.app,
            environment: receipt.environment,
            build_id: build.id,
            build: build.name,
            release_id: response.release_id.clone(),
            log_index: receipt.log_index,
            notices: receipt.notices,
            promotion: None,
        }
    }
}

/// `builds logs`.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(crate) struct BuildLogView(Vec<BuildLogLine>);

#[derive(Debug, Serialize)]
struct BuildLogLine {
    at: Time,
    text: String,
}

impl BuildLogView {
    pub(crate) fn add(&mut self, response: &BuildLogsResponse) {
        self.0
            .extend(response.lines.iter().map(|line| BuildLogLine {
                at: Time(line.at),
                text: line.text.clone(),
            }));
    }
}

/// Truncates the first line to [`MESSAGE_WIDTH`] characters, including a final `...`.
fn truncate(message: &str) -> String {
    let first = message.lines().next().unwrap_or_default();
    if first.chars().count() <= MESSAGE_WIDTH {
        return first.to_owned();
    }
    let prefix: String = first.chars().take(MESSAGE_WIDTH - 3).collect();
    prefix + "..."
}
