    # Names of disks, shares and buckets.
    local program="${${(Q)words[1]}/#\~\//$HOME/}"
    local -a names before=("${(@Q)words[1,CURRENT-1]}")
    names=(${(f)"$("$program" completions zsh -- "${before[@]}" "$PREFIX" 2>/dev/null)"})
    (( $#names )) && compadd -a names && return 0
