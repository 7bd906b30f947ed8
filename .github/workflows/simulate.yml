# Runs seeds and replays tapes in the simulator, and keeps JUnit results, tapes and timelines.
# docs/simulation/failures.md goes from a red build to the failing step.
name: simulate

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      seeds:
        description: The seeds to run, such as 0..200 or 3,7,20..40
        default: 0..200

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      SEEDS: ${{ inputs.seeds || '0..200' }}
      SIM: ${{ github.workspace }}/target/ci/hedgerow-sim
    steps:
      - uses: actions/checkout@v5

      - name: Install Rust
        run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100

      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target
          key: simulate-${{ hashFiles('Cargo.lock') }}
          restore-keys: simulate-

      # Do not set RUSTFLAGS: it would replace a flag that the simulator needs.
      - name: Build the simulator
        id: build
        run: cargo build --locked --profile ci -p hedgerow-sim && mkdir results

      - name: Sweep
        working-directory: results
        run: |
          "$SIM" sweep --seeds "$SEEDS" --budget 30m --stop-after 5 \
            --junit sweep.xml --json sweep.json --tapes .

      - name: Replay the regression tapes
        if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        working-directory: results
        run: |
          "$SIM" regressions ../sim/regressions --no-mutants --junit replay.xml

      - name: Summarize the failed seeds
        if: ${{ failure() && hashFiles('results/sweep.json') != '' }}
        run: |
          jq -r '.results[] | select(.exit_code != 0)
            | "- seed \(.seed), \(.oracle): open \(.page), or run: \(.again)"' \
            results/sweep.json >> "$GITHUB_STEP_SUMMARY"

      - name: Upload JUnit results
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: junit
          path: results/*.xml

      - name: Upload timelines and tapes
        if: ${{ failure() }}
        uses: actions/upload-artifact@v6
        with:
          name: timelines
          path: |
            results/*.html
            results/*.json
