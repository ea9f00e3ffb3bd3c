//! Background threads for computations that take more than a few milliseconds. They run at a lower priority than the
//! network threads.

use std::future::Future;

/// So many things are computed at a time; others get their turn whenever one waits for something.
#[cfg(not(madsim))]
const THREADS: usize = 2;
/// The callers of [`result_of_blocking`] limit themselves to fewer.
#[cfg(not(madsim))]
const BLOCKING_THREADS_MAX: usize = 16;
/// The `nice` value of background threads, relative to the network threads.
#[cfg(all(target_os = "linux", not(madsim)))]
const NICENESS: i32 = 10;

/// The simulated delay before a computation, which itself takes no simulated time.
#[cfg(madsim)]
const SIMULATED: std::time::Duration = std::time::Duration::from_millis(30);

/// Runs `work` aside. A simulation has one thread for everything.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    #[cfg(not(madsim))]
    if let Some(runtime) = runtime() {
        return drop(runtime.spawn(work));
    }
    tokio::spawn(async move {
        #[cfg(madsim)]
        tokio::time::sleep(SIMULATED).await;
        work.await;
    });
}

/// Runs `work` aside and waits for it. It does not start if the caller has stopped waiting. `None` if it was aborted.
pub async fn result_of<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    spawn(async move {
        if !done.is_closed() {
            let _ = done.send(work.await);
        }
    });
    result.await.ok()
}

/// Runs `work` on a thread of its own, so that no other computation waits for it. `None` if it was aborted.
#[cfg(not(madsim))]
pub async fn result_of_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match runtime() {
        Some(runtime) => runtime.spawn_blocking(work).await.ok(),
        None => Some(work()),
    }
}

#[cfg(madsim)]
pub async fn result_of_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    result_of(async move { work() }).await
}

/// Drops a large value on another thread, without waiting behind computations. A simulation drops it here.
pub fn free<T: Send + 'static>(value: T) {
    #[cfg(not(madsim))]
    if let Some(runtime) = runtime() {
        return drop(runtime.spawn_blocking(move || drop(value)));
    }
    drop(value);
}

/// One for the whole process; `None` if the system gives it no threads.
#[cfg(not(madsim))]
fn runtime() -> Option<&'static tokio::runtime::Runtime> {
    static RUNTIME: std::sync::OnceLock<Option<tokio::runtime::Runtime>> = std::sync::OnceLock::new();
    let built = RUNTIME.get_or_init(|| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder
            .worker_threads(THREADS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("balsa-aside")
            .enable_all();
        #[cfg(target_os = "linux")] // elsewhere it would be the whole process
        builder.on_thread_start(|| _ = rustix::process::nice(NICENESS));
        builder.build().ok()
    });
    built.as_ref()
}
