
# Names of disks, shares and buckets.
function __fish_hedgerow_find_names
    set -l before (commandline -opc)
    set -l current (commandline -ct)
    set -l program (string replace -r '^~/' "$HOME/" -- $before[1])
    type -q -- $program; or return
    set -g __fish_hedgerow_names ($program completions fish -- $before "$current" 2>/dev/null)
    set -q __fish_hedgerow_names[1]
end
complete -c hedgerow -f -n __fish_hedgerow_find_names -a '$__fish_hedgerow_names'
