# Every night: what takes too long for every change. Fresh seeds and inputs each time; whatever fails
# is left as an artifact of the run, with the seed or the input that repeats it.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The numbers of seeds below are for a whole test, not for each of its cases (tests/README.md).
  TEST_CASE: by-seed

jobs:
  simulation:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains stable
      - name: Explore seeds that no earlier night has had
        run: .ci/explore $((GITHUB_RUN_NUMBER * 1000000)) 200000 5000
      - name: A seed gives the same run with and without assertions
        run: |
          cargo build --locked --profile whole -p chinwag-lab
          .ci/hashes target/whole/chinwag-sim target/release/chinwag-sim
      - name: A replica of the store that lies, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}999
        run: >
          cargo test --locked --profile whole -p chinwag-store --lib lying
          -- --include-ignored
      - name: The store under the swarm, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}499
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test store swarm::
          -- --include-ignored
      - name: The store under an operator that makes several changes at once, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}499
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test store operator::
          -- --include-ignored
      - name: Well-behaved programs, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}199
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test calls program::nothing_is_refused
          -- --include-ignored
      - name: A write-ahead log under power cuts
        run: cargo run --locked --profile whole -p chinwag-sim --example wal
      - name: The journal under faults of its disk, on more seeds
        env:
          JOURNAL_SEEDS: 5000
        run: cargo test --locked --profile whole -p chinwag-journal crashes -- --include-ignored
      - name: The store's files under faults, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}499
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test store
          -- --include-ignored on_disk::a_file_holds on_disk::under_chaos
      - name: Raft, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}499
        run: >
          cargo test --locked --profile whole
          -p chinwag-tests --test raft -- --include-ignored clients_see admission:: failover::
          acknowledged_entries histories:: shards::moves sessions::seeded
      - name: Raft on full and far links, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}020
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test raft links::
          -- --include-ignored --skip on_hosts --skip 4_000_workers
      - name: Raft with 4,000 workers on a far link
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test raft 4_000_workers
          -- --include-ignored
      - name: The machine of Raft's leadership, on more seeds
        env:
          LEADERSHIP_SEEDS: 1000
        run: cargo test --locked --profile whole -p chinwag-openraft --lib leadership -- --include-ignored
      - name: The model of the queues, on more workloads
        run: |
          model="cargo test --locked --release -p chinwag-tests --test disk -- --include-ignored"
          QUEUE_SEEDS=0..100000 $model no_write
          QUEUE_SEEDS=0..3000 $model queues:: --skip no_write
      - name: The promises of calls and messages, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}999
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test calls an_ordinary_program
          -- --include-ignored
      - name: The registry and the topics, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}999
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test share swarms::
          -- --include-ignored
      - name: The life cycle, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}199
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test membership overlapping_leaves
          -- --include-ignored
      - name: The job queue, on fresh seeds and through ten rollouts of real processes
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}049
          QUEUE_ROLLOUTS: 10
        run: cargo test --locked --profile whole -p queue -- --ignored
      - name: The oracle of leases, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}499
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test leases
          -- --include-ignored oracle::no_slot_is_held_twice oracle::continuity::
      - name: The promise of kept slots, on fresh seeds
        env:
          SIM_SEEDS: ${{ github.run_number }}000..${{ github.run_number }}099
        run: >
          cargo test --locked --profile whole -p chinwag-tests --test leases keep::promise::
          -- --include-ignored
      - name: The machines of leases, on more schedules
        env:
          LEASES_SEEDS: 5000
        run: >
          cargo test --locked --profile whole -p chinwag-fuzz --test targets leases::
          -- --include-ignored
      - name: What a failing seed has left
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: simulation
          path: |
            target/sim
            target/chinwag-sim

  # `.ci/run --all` plants the defects. A command that always fails would show nothing there.
  planted:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains stable
      - name: The commands of the planted defects pass without a defect
        run: tests/planted/run --control
      - name: Logs
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: planted
          path: target/scratch/logs

  versions:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains stable
      - name: The newest versions of dependencies, and of tokio beyond the simulator's pin
        run: .ci/versions

  fuzzing:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains stable
      - name: Tools
        run: .github/tools cargo-fuzz
      - uses: actions/cache@v6
        with:
          path: fuzz/corpus
          key: corpus-${{ github.run_number }}
          restore-keys: corpus-
      - name: Ten minutes for each target
        run: fuzz/run --jobs 2 600
      - name: The target that covers unsafe code, with the address sanitizer
        run: fuzz/run --sanitizer address 600 view
      - name: Failing inputs
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzzing
          path: fuzz/artifacts

  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - name: Toolchains
        run: .github/toolchains stable
      - name: The quick suite, twenty times, four at once
        run: .ci/repeat 20 4
      - name: Each crate builds from its package alone
        run: .ci/package
      - name: Rustdoc of the adapter for compio
        env:
          RUSTDOCFLAGS: -D warnings
        run: cargo doc --locked --all-features --no-deps --manifest-path adapters/compio/Cargo.toml
