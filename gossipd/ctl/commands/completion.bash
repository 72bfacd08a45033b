# bash completion for gossipctl and gossipd: gossipctl completion bash
_gossipctl() {
    mapfile -t COMPREPLY < <(gossipctl __complete bash "${COMP_LINE:0:COMP_POINT}" "$COMP_WORDBREAKS" 2>/dev/null)
    if [[ ${#COMPREPLY[@]} == 1 && -z ${COMPREPLY[0]} ]]; then      # one empty line means: complete file names
        COMPREPLY=()
        compopt -o default
    fi
}
complete -F _gossipctl gossipctl gossipd
