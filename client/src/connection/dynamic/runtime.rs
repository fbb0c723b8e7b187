//! A [`Runtime`] behind a trait object.

use std::any::Any;
use std::sync::Arc;

use waltz_protocol::net::tls::TlsFiles;
use waltz_runtime::{Clock, Net, Runtime, Timer};

use super::Boxed;

/// Any runtime. Each method calls that of [`Runtime`].
#[derive(Clone)]
pub(crate) struct AnyRuntime(Arc<dyn Erased>);

type Output = Box<dyn Any + Send>;

trait Erased: Send + Sync {
    fn secured(&self, files: &TlsFiles) -> Result<AnyRuntime, String>;
    fn spawn(&self, task: Boxed<'static, ()>);
    fn net(&self) -> Box<dyn Net>;
    fn timer(&self) -> Box<dyn Timer>;
    fn clock(&self) -> Clock;
    fn random(&self) -> u64;
    fn blocking(&self, work: Box<dyn FnOnce() -> Output + Send>) -> Boxed<'_, Output>;
}

impl AnyRuntime {
    pub(crate) fn new(runtime: impl Runtime) -> Self {
        Self(Arc::new(runtime))
    }

    pub(crate) fn secured(&self, files: &TlsFiles) -> Result<Self, String> {
        self.0.secured(files)
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(Box::pin(task));
    }

    pub(crate) fn net(&self) -> Box<dyn Net> {
        self.0.net()
    }

    pub(crate) fn timer(&self) -> Box<dyn Timer> {
        self.0.timer()
    }

    pub(crate) fn clock(&self) -> Clock {
        self.0.clock()
    }

    pub(crate) fn random(&self) -> u64 {
        self.0.random()
    }

    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let output = self.0.blocking(Box::new(|| Box::new(work()))).await;
        *output.downcast().expect("a runtime returns the output of the work")
    }
}

impl<R: Runtime> Erased for R {
    fn secured(&self, files: &TlsFiles) -> Result<AnyRuntime, String> {
        Runtime::secured(self.clone(), files).map(AnyRuntime::new)
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        self.spawn_boxed(task);
    }

    fn net(&self) -> Box<dyn Net> {
        Box::new(Runtime::net(self))
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Runtime::timer(self))
    }

    fn clock(&self) -> Clock {
        Clock::of(self.clone())
    }

    fn random(&self) -> u64 {
        Runtime::random(self)
    }

    fn blocking(&self, work: Box<dyn FnOnce() -> Output + Send>) -> Boxed<'_, Output> {
        Box::pin(Runtime::blocking(self, work))
    }
}
