//! A queue of tests that a few threads work off.

use std::sync::Mutex;

/// Calls `work` on each item, on `jobs` threads. Items begin in their order; results come in any.
pub(crate) fn map<T, R: Send>(
    items: impl Iterator<Item = T> + Send,
    jobs: usize,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    const LOCK: &str = "no panic under this lock";
    let (queue, results) = (Mutex::new(items), Mutex::new(Vec::new()));
    let next = || queue.lock().expect(LOCK).next();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(item) = next() {
                    let result = work(item);
                    results.lock().expect(LOCK).push(result);
                }
            });
        }
    });
    results.into_inner().expect(LOCK)
}
