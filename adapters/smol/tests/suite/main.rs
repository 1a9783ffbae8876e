//! smol passes the suite of all runtimes in clear, with encryption, and on a program's executor.

#[path = "../../../../tests/support/all_parts.rs"]
mod all_parts;
mod hosts;

use std::sync::Arc;

use chinwag_conformance::{Host, Story};
use chinwag_smol::{Runtime, Smol};
use smol::Executor;

/// An executor that runs on the test's own thread.
struct Own(Arc<Executor<'static>>);

impl Host for Own {
    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(Smol::on(self.0.clone()))
    }

    fn block_on(&self, story: Story<'_>) {
        smol::block_on(self.0.run(story));
    }
}

mod on_the_global_executor {
    chinwag_conformance::suite!(crate::hosts::global(false));
}

mod encrypted {
    chinwag_conformance::suite!(ignore = "slow", crate::hosts::global(true));
}

mod on_an_executor_of_its_own {
    chinwag_conformance::suite!(ignore = "slow", crate::Own(std::sync::Arc::default()));
}

#[test]
#[ignore = "slow"]
fn all_parts_work_across_a_restart() {
    all_parts::work_across_a_restart(&hosts::global(false));
}
