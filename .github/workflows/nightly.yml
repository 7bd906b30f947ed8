# Runs seeds that no earlier night has run. docs/simulation/failures.md says how to read a failure.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v5

      - name: Install Rust
        run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100

      - name: Build the simulator
        run: cargo build --locked --profile sweep -p hedgerow-sim && mkdir results

      # A seed begins with its date: the first of 3 February 2027 is 2027020300000.
      - name: Sweep
        working-directory: results
        run: |
          day=$(date -u +%Y%m%d)
          ../target/sweep/hedgerow-sim sweep --seeds "${day}00000..${day}99999" --budget 4h \
            --stop-after 20 --junit sweep.xml --json sweep.json --tapes .

      - name: Summarize the failed seeds
        if: ${{ failure() && hashFiles('results/sweep.json') != '' }}
        run: |
          jq -r '.results[] | select(.exit_code != 0)
            | "- seed \(.seed), \(.oracle): open \(.page), or run: \(.again)"' \
            results/sweep.json >> "$GITHUB_STEP_SUMMARY"

      - name: Upload the results, tapes and timelines
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: nightly
          path: results
