#!/usr/bin/env bash
# A compiler wrapper that builds test harnesses without optimisation, against optimised libraries.
# A harness compiles its whole crate a second time, and a Cargo profile cannot tell the two apart.
# Not sh: dash drops variables such as CARGO_BIN_EXE_hedgerow-sim from the environment.
for argument; do
    if [ "$argument" = --test ]; then
        exec "$@" -C opt-level=0 -C codegen-units=16
    fi
done
exec "$@"
