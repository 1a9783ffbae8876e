//! chinwag's typed calls on one thread of compio, with io_uring where the system has it.

use std::sync::Arc;

use chinwag_benches::rpc::{Contender, typed_on};

#[expect(clippy::disallowed_methods, reason = "a runtime of compio has the thread that runs it")]
pub(super) fn start() -> Box<dyn Contender> {
    let (sends, started) = std::sync::mpsc::channel();
    let (host, ends) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        compio::runtime::Runtime::new().expect("a runtime").block_on(async {
            sends.send(chinwag_compio::Compio::new().expect("on compio")).expect("it waits");
            let _dropped = ends.await;
        });
    });
    typed_on(Arc::new(started.recv().expect("the thread runs")), Box::new(host))
}
