//! Proposes the writes of a Kafka source to the log.
//!
//! Each write is a numbered *step*, and several can be in flight. The log accepts only the next number, so after it has
//! refused one step, it also refuses all later ones. The fetchers of all upstream brokers share this writer. It adds
//! the *progress* to a step only if that has changed. The progress (`Origins`) has the ids, configs and leader epochs
//! of the other cluster's topics. The step itself is the command `AdvanceMirror`.

use std::sync::Arc;

use daybook_command::{AdvanceMirror, MirrorRefusal, Pending};
use daybook_connector_api::source::{CaptureError, SourceContext};
use tokio::sync::Mutex;

use crate::source::failure::failed;
use crate::source::progress::Origins;

pub(crate) struct MirrorWriter<'a> {
    context: &'a SourceContext,
    /// The number and the progress of the last proposed step.
    last: Mutex<(u64, Arc<Origins>)>,
}

pub(crate) struct PendingStep(Pending<Result<(), MirrorRefusal>>);

impl<'a> MirrorWriter<'a> {
    pub async fn open(context: &'a SourceContext) -> Result<Self, CaptureError> {
        let stored = context.progress().await?;
        let origins = Origins::decode(stored.body)
            .map_err(|error| CaptureError::new(format!("the stored progress cannot be read: {error}")))?;
        Ok(Self { context, last: Mutex::new((stored.step, Arc::new(origins))) })
    }

    pub async fn origins(&self) -> Arc<Origins> {
        Arc::clone(&self.last.lock().await.1)
    }

    /// The step includes the progress if `update` calls `Arc::make_mut`. A cancelled call has no effect.
    pub async fn submit(
        &self,
        step: AdvanceMirror,
        update: impl FnOnce(&mut Arc<Origins>),
    ) -> Result<PendingStep, CaptureError> {
        let mut last = self.last.lock().await;
        let number = last.0 + 1;
        let mut origins = Arc::clone(&last.1);
        update(&mut origins);

        let progress = (!Arc::ptr_eq(&origins, &last.1)).then(|| origins.encode());
        let step = AdvanceMirror { source: self.context.source.name.clone(), step: number, progress, ..step };
        let pending = self.context.shard().submit(step).await?;

        *last = (number, origins);
        Ok(PendingStep(pending))
    }

    /// Waits until this step and all earlier ones are applied.
    pub async fn write(&self, step: AdvanceMirror) -> Result<(), CaptureError> {
        self.submit(step, |_| {}).await?.applied().await
    }
}

impl PendingStep {
    pub async fn applied(self) -> Result<(), CaptureError> {
        self.0.await?.answer.map_err(failed)
    }
}
