# fish completion for gossipctl and gossipd: gossipctl completion fish
function __gossipctl_complete
    set -l word (commandline -ct)
    set -l candidates (gossipctl __complete fish (commandline -opc) "$word" 2>/dev/null)
    if test "$candidates" = \t      # one empty candidate means: complete file names
        set -l option (string match -r -- '^--[^=]*=' $word)
        set candidates "$option"(__fish_complete_path (string replace -- "$option" '' $word))
    end
    printf '%s\n' $candidates
end
complete -c gossipctl -f -a '(__gossipctl_complete)'
complete -c gossipd -f -a '(__gossipctl_complete)'
