#!/usr/bin/env bash
# A compiler wrapper for test harnesses, examples and benchmarks. A harness compiles its whole
# crate a second time, and a Cargo profile cannot tell the two apart.
#
# They are built without optimisation, against optimised libraries. clippy-driver compiles them,
# so CI lints every crate without a third pass over it (see src/ci/lints.rs).
#
# Not sh: dash drops variables such as CARGO_BIN_EXE_hedgerow-sim from the environment.

# Has the compiler's jemalloc ask for huge pages, which save page faults and TLB misses.
export MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always}
for argument; do
    case $argument in
    /*) ;; # Cargo names the sources of the workspace by relative paths.
    --test | */examples/*.rs | */benches/*.rs | */build.rs)
        if [[ $1 == *rustc ]] && command -v clippy-driver >/dev/null; then
            set -- clippy-driver "$@"
        fi
        exec "$@" -C opt-level=0 -C codegen-units=256
        ;;
    esac
done
exec "$@"
