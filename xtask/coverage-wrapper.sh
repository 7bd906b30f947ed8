#!/usr/bin/env bash
# The compiler wrapper of `cargo xtask coverage`. Cargo calls it for the workspace's crates alone,
# so libraries are neither built again nor slowed down.
#
# rustc counts with atomic instructions, which would take most of a seed's time. A simulated world
# has one thread, so `lower-atomic` makes them plain. It does that to all atomics of these crates:
# run the program with `--jobs 1` only.
for argument; do
    case $argument in
    build_script_* | --print=*) exec "$@" ;;
    esac
done
exec "$@" -C instrument-coverage -C passes=lower-atomic
