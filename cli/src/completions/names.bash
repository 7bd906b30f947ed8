    # Names of disks, shares and buckets. COMP_WORDS splits an address at its colon, so xargs splits
    # the line instead: it removes quotes, and evaluates nothing.
    local before="${COMP_LINE-}" name
    before="${before:0:${COMP_POINT-0}}"
    before="${before%"$2"}"
    if [[ $before == *' ' && $2 != *[!a-z0-9.-]* ]]; then
        COMPREPLY=()
        while IFS= read -r name; do
            COMPREPLY+=("$name")
        done < <(xargs "${1/#\~\//$HOME/}" completions bash -- <<<"$before'$2'" 2>/dev/null)
        [[ ${#COMPREPLY[@]} -gt 0 ]] && return 0
    fi
