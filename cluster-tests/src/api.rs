//! A client of the public API, for data that the command line does not print.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_proto::v1;
use fleet_trust::{ExpectedPeer, connector, pinned_client_config};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::wait;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of one node. It reuses its connection.
#[derive(Debug, Clone)]
pub struct Api {
    pub address: SocketAddr,
    channel: InterceptedService<Channel, Bearer>,
    /// A channel without a timeout, for streams.
    pub stream_channel: InterceptedService<Channel, Bearer>,
}

impl Api {
    /// Connects on first use, so the node does not have to be running yet.
    pub fn new(address: SocketAddr, credentials: &Credentials) -> Result<Api> {
        let bearer = Bearer(
            format!("Bearer {}", credentials.operator_token)
                .parse()
                .context("the token is not ASCII")?,
        );
        let tls = pinned_client_config(&[credentials.ca_fingerprint.parse()?])?;
        let endpoint = Endpoint::from_shared(format!("https://{address}"))?
            .connect_timeout(Duration::from_secs(2));
        let connector = connector(ExpectedPeer::Control, move || tls.clone());
        let stream_channel = endpoint.connect_with_connector_lazy(connector.clone());
        let stream_channel = InterceptedService::new(stream_channel, bearer.clone());
        let channel = endpoint
            .timeout(CALL_TIMEOUT)
            .connect_with_connector_lazy(connector);
        let channel = InterceptedService::new(channel, bearer);
        Ok(Api {
            address,
            channel,
            stream_channel,
        })
    }

    /// Returns a channel for the client of any gRPC service.
    pub fn channel(&self) -> InterceptedService<Channel, Bearer> {
        self.channel.clone()
    }

    /// Returns the status as this node sees it. Works without a leader.
    pub async fn status(&self) -> Result<v1::ClusterStatusResponse> {
        let mut client = v1::cluster_client::ClusterClient::new(self.channel.clone());
        let response = client.status(v1::ClusterStatusRequest {}).await;
        Ok(response
            .with_context(|| format!("status of {}", self.address))?
            .into_inner())
    }

    pub async fn nodes(&self) -> Result<Vec<v1::Node>> {
        let mut client = v1::nodes_client::NodesClient::new(self.channel.clone());
        let response = client
            .list(v1::ListNodesRequest {
                page_size: u32::MAX,
                ..Default::default()
            })
            .await?;
        Ok(response.into_inner().nodes)
    }

    pub async fn remove_node(&self, node: u64) -> Result<()> {
        let mut client = v1::nodes_client::NodesClient::new(self.channel.clone());
        let request = v1::RemoveNodeRequest {
            request_id: format!("remove-{:016x}", rand::random::<u64>()),
            node: node.to_string(),
            force: false,
        };
        client.remove(request).await?;
        Ok(())
    }

    pub async fn environment(&self, app: &str, name: &str) -> Result<v1::EnvironmentDescription> {
        let mut client = v1::environments_client::EnvironmentsClient::new(self.channel.clone());
        let request = v1::DescribeEnvironmentRequest {
            app: app.to_owned(),
            environment: name.to_owned(),
            stale: false,
        };
        let response = client.describe(request).await?.into_inner();
        response
            .description
            .context("the response has no description")
    }

    /// Returns the leader's autoscaling signals and decisions for every release whose frontends
    /// run.
    pub async fn autoscaling(
        &self,
        app: &str,
        name: &str,
    ) -> Result<v1::DescribeAutoscalingResponse> {
        let request = v1::DescribeAutoscalingRequest {
            app: app.to_owned(),
            environment: name.to_owned(),
            ..Default::default()
        };
        let response = self.environments().describe_autoscaling(request).await?;
        Ok(response.into_inner())
    }

    /// Returns the first page of the active release's logs in the environment `name`. `log` is the
    /// log group: the name of a service, such as `www`, or `build` for the output of the build.
    pub async fn log(&self, app: &str, name: &str, log: &str) -> Result<Vec<v1::LogLine>> {
        let mut client = v1::logs_client::LogsClient::new(self.channel.clone());
        let request = v1::ViewLogRequest {
            app: app.to_owned(),
            environment: name.to_owned(),
            release: "active".to_owned(),
            group: log.to_owned(),
            ..Default::default()
        };
        Ok(client.view_log(request).await?.into_inner().lines)
    }

    pub async fn frontends(&self, app: &str) -> Result<Vec<v1::Process>> {
        let mut client = v1::processes_client::ProcessesClient::new(self.channel.clone());
        let request = v1::ListProcessesRequest {
            app: app.to_owned(),
            page_size: u32::MAX,
            ..Default::default()
        };
        Ok(client.list(request).await?.into_inner().processes)
    }

    pub async fn newest_build(&self, app: &str) -> Result<v1::Build> {
        let mut client = v1::builds_client::BuildsClient::new(self.channel.clone());
        let request = v1::ListBuildsRequest {
            app: app.to_owned(),
            ..Default::default()
        };
        let builds = retry_until_leader(async || client.list(request.clone()).await).await?;
        builds
            .into_inner()
            .builds
            .into_iter()
            .next()
            .context("the app has no build")
    }

    /// Returns the newest page of events.
    pub async fn events(&self) -> Result<Vec<v1::Event>> {
        let mut client = v1::events_client::EventsClient::new(self.channel.clone());
        let request = v1::ListEventsRequest {
            page_size: 1000,
            ..Default::default()
        };
        Ok(client.list(request).await?.into_inner().events)
    }

    /// Waits until an operation has finished; `target` comes from the response that started it. On
    /// failure, the error contains the last progress line.
    pub async fn wait(&self, target: Option<v1::WaitTarget>) -> Result<()> {
        self.follow(target, |_| {}).await
    }

    /// Like [`Api::wait`], and calls `on_line` for every line. Reconnects after a leader change, as
    /// the command line does.
    async fn follow(
        &self,
        target: Option<v1::WaitTarget>,
        mut on_line: impl FnMut(&v1::ProgressLine),
    ) -> Result<()> {
        let mut last = v1::ProgressLine::default();
        loop {
            let lines = retry_until_leader(async || {
                let mut client =
                    v1::progress_client::ProgressClient::new(self.stream_channel.clone());
                let target = target.clone();
                client.wait(v1::WaitRequest { target }).await
            });
            let mut lines = lines.await?.into_inner();
            let stream_result = loop {
                match lines.message().await {
                    Ok(Some(line)) => {
                        on_line(&line);
                        last = line;
                    }
                    Ok(None) => break Ok(()),
                    Err(status) => break Err(status),
                }
            };
            match stream_result {
                Err(status) if status.code() == Code::Unavailable => {}
                stream_result => break stream_result?,
            }
        }
        let succeeded = last.outcome() == v1::ProgressOutcome::Ok;
        ensure!(
            succeeded,
            "the operation ended with {:?}: {}",
            last.outcome(),
            last.text
        );
        Ok(())
    }

    /// Activates a release and waits until the rollout is complete. Returns the time from the
    /// command until the last live ingress confirmed the switch.
    pub async fn activate_until_confirmed(
        &self,
        app: &str,
        environment: &str,
        release: &str,
    ) -> Result<Duration> {
        let began = Instant::now();
        let request = v1::ActivateRequest {
            request_id: format!("activate-{:016x}", rand::random::<u64>()),
            app: app.to_owned(),
            environment: environment.to_owned(),
            release: release.to_owned(),
            now: false,
        };
        let response =
            retry_until_leader(async || self.environments().activate(request.clone()).await);
        let target = response.await?.into_inner().receipt;
        let target = target.and_then(|receipt| receipt.wait);
        let mut confirmed_after = None;
        let progress = self.follow(target, |line| {
            // A rollout leaves these phases when every ingress has confirmed the new routes.
            if !matches!(line.phase.as_str(), "" | "warming" | "switching") {
                confirmed_after.get_or_insert_with(|| began.elapsed());
            }
        });
        progress.await?;
        Ok(confirmed_after.unwrap_or_else(|| began.elapsed()))
    }

    pub fn variables(
        &self,
    ) -> v1::variables_client::VariablesClient<InterceptedService<Channel, Bearer>> {
        v1::variables_client::VariablesClient::new(self.channel.clone())
    }

    /// Returns all releases of an environment, from all pages.
    pub async fn releases(&self, app: &str, environment: &str) -> Result<Vec<v1::Release>> {
        let mut client = v1::releases_client::ReleasesClient::new(self.channel.clone());
        let mut releases = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = v1::ListReleasesRequest {
                app: app.to_owned(),
                environment: environment.to_owned(),
                page_token,
                ..Default::default()
            };
            let page = client.list(request).await?.into_inner();
            releases.extend(page.releases);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(releases);
            }
        }
    }

    pub fn environments(
        &self,
    ) -> v1::environments_client::EnvironmentsClient<InterceptedService<Channel, Bearer>> {
        v1::environments_client::EnvironmentsClient::new(self.channel.clone())
    }
}

/// The credentials of an operator.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    pub ca_fingerprint: String,
    pub operator_token: String,
}

/// Adds the operator's token to every call.
#[derive(Debug, Clone)]
pub struct Bearer(MetadataValue<Ascii>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// Retries a call while there is no leader. The call must be idempotent.
async fn retry_until_leader<T>(mut call: impl AsyncFnMut() -> Result<T, Status>) -> Result<T> {
    let result = wait::until("a leader", async || match call().await {
        Err(status) if status.code() == Code::Unavailable => Err(status.into()),
        result => Ok(result),
    });
    Ok(result.await??)
}
