//! The opening of the queue's files on a simulated host.

use chinwag::raft::RedbLog;
use chinwag::sim::check;
use chinwag::store::RedbStorage;
use chinwag_tests::programs::programs;
use queue::Error;

#[test]
fn a_simulated_program_that_opens_a_real_file_is_told_what_to_call() {
    check(0..1, |world| async move {
        let program = |_| async {
            let error = RedbLog::open("missing/jobs").await.expect_err("refused");
            assert!(error.to_string().contains("`RedbLog::open_simulated`"), "{error}");
            let error = RedbStorage::open("missing/limits").await.expect_err("refused");
            assert!(error.to_string().contains("`RedbStorage::open_simulated`"), "{error}");
            Ok::<_, Error>(())
        };
        assert!(programs(&world, 1, program).await.get(0).is_some());
    });
}
