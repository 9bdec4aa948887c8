//! A workaround that shortens the build.
//!
//! `#[async_trait]` adds lifetime bounds to a method. Under them, rustc does not cache its proof that a future is `Send`, and
//! that proof takes about ten seconds if the future captures an `Expr`. See <https://github.com/apache/datafusion/pull/24325>.

/// Implements `TableProvider::scan` of `$provider` by its `async fn plan_scan`, which has the same parameters.
#[macro_export]
macro_rules! forward_scan {
    ($provider:ty) => {
        fn scan<'table, 'state, 'projection, 'filters, 'future>(
            &'table self,
            state: &'state dyn Session,
            projection: Option<&'projection [usize]>,
            filters: &'filters [Expr],
            limit: Option<usize>,
        ) -> futures::future::BoxFuture<'future, Result<Arc<dyn ExecutionPlan>>>
        where
            'table: 'future,
            'state: 'future,
            'projection: 'future,
            'filters: 'future,
        {
            fn boxed<'a>(
                table: &'a $provider,
                state: &'a dyn Session,
                projection: Option<&'a [usize]>,
                filters: &'a [Expr],
                limit: Option<usize>,
            ) -> futures::future::BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>> {
                Box::pin(table.plan_scan(state, projection, filters, limit))
            }
            boxed(self, state, projection, filters, limit)
        }
    };
}
