//! The measurements that an autoscaler receives from frontends and ingresses.

/// The counters of one frontend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub frontend: u32,
    /// The second of the simulation at whose end the sample was taken.
    pub sampled_at: u32,
    /// The core-seconds since the frontend started. NaN in an invalid sample.
    pub cpu_seconds: f64,
    /// The frontend's requests in flight, integrated over time. NaN in an invalid sample.
    pub request_seconds: f64,
}

impl Sample {
    pub fn is_valid(&self) -> bool {
        self.cpu_seconds.is_finite() && self.request_seconds.is_finite()
    }
}

/// The report of one ingress about the frontends that it has used.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    pub ingress: u8,
    pub traffic: Vec<Traffic>,
}

/// The traffic to one frontend since the last report.
#[derive(Clone, Debug, PartialEq)]
pub struct Traffic {
    pub frontend: u32,
    /// The number of sent requests, whether or not they have completed.
    pub requests: u64,
    /// The number of those requests that were refused.
    pub refused: u64,
    /// The number of open requests at the time of the report.
    pub in_flight: u64,
    /// The part of those that waits in the ingress.
    pub waiting: u64,
    /// The responses, as pairs of a bucket of fleet's latency histogram and a count.
    pub latency: Vec<(u32, u32)>,
}
