//! The ACME client (RFC 8555), which runs on the leader. It creates accounts, places orders, starts
//! the validation once every ingress has the challenge responses, and downloads certificates.
//!
//! The replicated state (`fleet_model`) determines what to order, and each step is committed before
//! the next one starts. If the leader fails, the next leader continues the order, or the CA is left
//! with an unused order.

mod account;
mod error;
mod http;
mod order;
mod renewal_info;

use std::{sync::Arc, time::Duration};

use fleet_local::duties::PerKey;
use fleet_model::{
    Command, State,
    command::{AcmeChange, AcmeFailed, CertificateChange, Code},
    traffic::certificate::acme::Order,
};
use tokio::sync::Mutex;

use self::error::AcmeError;
use crate::{
    context::{Context, periodic::RETRY_DELAY},
    errors::CommandError,
};

/// The state that all ACME orders of one Raft term share.
struct AcmeClient {
    context: Arc<Context>,
    /// Held while an account is created, so that concurrent orders share one account.
    account_lock: Mutex<()>,
}

/// An order that needs an action by the leader.
#[derive(Clone, Debug)]
struct PendingOrder {
    /// The name of the certificate.
    name: Arc<str>,
    /// The id of the order in the replicated state.
    order: u64,
}

pub(crate) async fn run(context: &Arc<Context>) {
    let client = Arc::new(AcmeClient {
        context: context.clone(),
        account_lock: Mutex::new(()),
    });
    tokio::select! {
        () = process_orders(client.clone()) => {}
        () = client.query_renewal_info() => {}
    }
}

/// Processes each pending order in its own task. Dropping the future cancels the tasks.
async fn process_orders(client: Arc<AcmeClient>) {
    let mut state = client.context.state.clone();
    let mut tasks = PerKey::new(&client.context.alarms, "ACME");
    loop {
        for pending in pending_orders(&state.borrow_and_update()) {
            let client = client.clone();
            tasks.ensure(
                pending.order,
                || async move { client.process(pending).await },
            );
        }
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            () = tasks.ended() => {}
        }
    }
}

fn pending_orders(state: &State) -> Vec<PendingOrder> {
    let awaits_ingresses =
        |order: &Order| order.placed.as_ref().is_some_and(|placed| !placed.ready);
    state
        .orders()
        .filter(|(_, _, order)| !awaits_ingresses(order))
        .map(|(certificate, _, order)| PendingOrder {
            name: certificate.name.clone(),
            order: order.id,
        })
        .collect()
}

impl AcmeClient {
    /// Runs the next step of an order. If the order fails, commits that to the replicated state.
    async fn process(&self, pending: PendingOrder) {
        let Err(error) = self.step_with_retries(&pending).await else {
            return;
        };
        let failed = match error {
            // The order has ended or changed in the meantime.
            AcmeError::Outdated => return,
            AcmeError::Local(reason) => {
                tracing::warn!(certificate = &*pending.name, reason, "ACME order delayed");
                tokio::time::sleep(RETRY_DELAY).await;
                return;
            }
            AcmeError::Order {
                problem,
                not_before,
                unknown_account,
                refused: failed_hosts,
                temporary: _,
            } => AcmeFailed {
                name: pending.name.clone(),
                order: pending.order,
                problem,
                not_before,
                unknown_account,
                failed_hosts,
            },
        };
        tracing::warn!(
            certificate = &*pending.name,
            problem = failed.problem,
            "ACME order failed"
        );
        if let Err(AcmeError::Local(reason)) = self.commit(AcmeChange::Fail(failed)).await {
            tracing::warn!(reason, "cannot commit the failure of an ACME order");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn step_with_retries(&self, pending: &PendingOrder) -> Result<(), AcmeError> {
        let mut failures = 0;
        loop {
            let outcome = self.step(pending).await;
            let Err(AcmeError::Order {
                temporary: true,
                problem,
                not_before,
                ..
            }) = &outcome
            else {
                return outcome;
            };
            failures += 1;
            let (retry_after, now) = (http::remaining(*not_before), self.context.now());
            let state = self.context.local_state();
            let order = state
                .orders()
                .find(|(_, _, order)| order.id == pending.order);
            let Some(delay) =
                order.and_then(|(_, _, order)| order.retry_delay(failures, retry_after, now))
            else {
                return outcome;
            };
            tracing::warn!(certificate = &*pending.name, problem, %delay, "ACME request failed; retrying");
            tokio::time::sleep(Duration::from_millis(delay.0)).await;
        }
    }

    async fn step(&self, pending: &PendingOrder) -> Result<(), AcmeError> {
        // A quorum read, so that a deposed leader does not contact the CA.
        let state = self.context.quorum_read().await.map_err(AcmeError::local)?;
        let mut orders = state.orders();
        let found = orders.find(|(certificate, _, order)| {
            certificate.name == pending.name && order.id == pending.order
        });
        let (certificate, managed, order) = found.ok_or(AcmeError::Outdated)?;
        let change = match &order.placed {
            None => self.place(certificate, managed, order).await?,
            Some(placed) if placed.ready => self.finish(pending, managed, order, placed).await?,
            Some(_) => return Ok(()),
        };
        self.commit(change).await
    }

    async fn commit(&self, change: AcmeChange) -> Result<(), AcmeError> {
        let change = CertificateChange::Acme(change);
        let command = Command::Certificate(Box::new(change));
        match self.context.propose(&command).await {
            Ok(_) => Ok(()),
            Err(CommandError::Rejected(rejection)) if rejection.code == Code::Stale => {
                Err(AcmeError::Outdated)
            }
            Err(CommandError::Rejected(rejection)) => {
                Err(AcmeError::order_failed(rejection.message))
            }
            Err(error) => Err(AcmeError::local(error)),
        }
    }
}
