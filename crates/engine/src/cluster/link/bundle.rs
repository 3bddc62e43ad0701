//! Bundles on their way to an owner. They keep no order among each other, so one that the owner
//! does not answer is run here beside all else.

use super::LinkContext;
use super::outcome::{Handled, WasSent, certain_bundle_result};
use super::wire::BundleRequest;
use crate::partition::{
    BUNDLE_LATE_MAX, BundleError, BundleResult, Bundled, CommandError, Refusal, Sampled,
};
use quokka_core::{Answer, NodeId, Replay};
use quokka_platform::metrics::Fallback;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A bundle that was forwarded, and who waits for its result.
pub(super) struct ForwardedBundle {
    pub request: BundleRequest,
    /// Until when its caller waits.
    pub deadline: Instant,
    pub reply: oneshot::Sender<Handled<BundleResult>>,
}

impl ForwardedBundle {
    /// When the owner itself has given up.
    pub fn owner_deadline(&self) -> Instant {
        self.deadline + BUNDLE_LATE_MAX
    }

    /// About how many bytes it holds.
    pub fn weight(&self) -> usize {
        self.request
            .commands
            .iter()
            .map(|bundled| bundled.command.documents_len() + size_of::<Bundled>())
            .sum()
    }

    /// Passes the owner's result to the caller.
    pub fn complete(
        self,
        context: &Arc<LinkContext>,
        owner: &NodeId,
        result: Result<(Vec<Answer>, Replay), BundleError>,
    ) {
        // It did not happen there, and may well happen here.
        if let Err(
            BundleError::Whole(CommandError::ShuttingDown)
            | BundleError::Refused { reason: Refusal::UnknownEntityType, .. },
        ) = result
        {
            return self.run_here(context, WasSent::No);
        }
        context.metrics.forwarded();
        let result =
            result.map(|(answers, replay)| (answers.into_iter().map(Arc::new).collect(), replay));
        let _ = self.reply.send(Handled { result, by: Some(owner.clone()) });
    }

    /// Runs the bundle on this node, since the owner has not answered it.
    pub fn run_here(self, context: &Arc<LinkContext>, was_sent: WasSent) {
        context.metrics.fell_back(Fallback::HandedBack);
        let partitions = context.partitions.clone();
        let sampled = Sampled::here(self.request.trace_id.as_deref());
        let mut commands = self.request.commands;
        for Bundled { command, .. } in &mut commands {
            // An earlier try may exist now.
            command.is_fresh_id &= was_sent == WasSent::No;
        }
        tokio::spawn(async move {
            let timeout = self.deadline.saturating_duration_since(Instant::now());
            let mut result = partitions.run_bundle_traced(commands, timeout, sampled).await;
            if was_sent == WasSent::Yes {
                result = certain_bundle_result(result);
            }
            self.reply.send(Handled { result, by: None })
        });
    }
}
