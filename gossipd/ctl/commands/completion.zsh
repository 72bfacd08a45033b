#compdef gossipctl gossipd
# zsh completion for gossipctl and gossipd: gossipctl completion zsh
_gossipctl() {
    local -a candidates
    candidates=(${(f)"$(gossipctl __complete zsh "${(@Q)words[1,CURRENT]}" 2>/dev/null)"})
    if [[ $candidates == : ]]; then     # one empty candidate means: complete file names
        compset -P '--*='
        _files
    else
        _describe word candidates
    fi
}
if [[ $funcstack[1] == _gossipctl ]]; then
    _gossipctl "$@"
else
    compdef _gossipctl gossipctl gossipd
fi
