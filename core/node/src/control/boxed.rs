//! [`match_boxed`]: dispatches a request without one large future for all its handlers.

use super::{AdminError, Pending};

/// A `match` whose arms are the bodies of separate boxed futures. Evaluates to a [`Pending`].
///
/// Awaiting the arms in place would make one state machine of all handlers, and in an unoptimised
/// build one stack frame with room for the futures of all of them.
macro_rules! match_boxed {
    ($request:ident { $($pattern:pat => $handler:expr,)+ }) => {
        match $request {
            $($pattern => $crate::control::boxed(move || async move { $handler }),)+
        }
    };
}
pub(crate) use match_boxed;

/// Takes a closure so that the future is built in this stack frame, not in the caller's.
#[inline(never)]
pub(crate) fn boxed<'a, T, F>(handler: impl FnOnce() -> F) -> Pending<'a, T>
where
    F: Future<Output = Result<T, AdminError>> + Send + 'a,
{
    Box::pin(handler())
}
