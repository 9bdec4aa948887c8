# Runs steps from one queue, and prints the time of each.
#
# The step `a-b` is the function `step_a_b`, which stops at its first failed command. A script adds its steps in the order of
# their priority, each with the earlier steps that it must wait for:
#
#   enqueue build
#   enqueue test after build
#   enqueue format
#   run_queue 2
#
# A free worker takes the first step that does not have to wait. Here, `format` runs beside `build`. A step also runs after
# an earlier one has failed, so that one run reports all failures.

queue=()
declare -A waits_for

enqueue() {
    local name=$1 earlier
    for earlier in "${@:3}"; do
        require_step "$earlier"
    done
    queue+=("$name")
    waits_for[$name]=${*:3}
}

require_step() {
    [[ -v waits_for[$1] ]] && return
    echo "ci: $1 is not a step; use one of: ${queue[*]}" >&2
    exit 2
}

# The arguments are the number of workers, and the names of the steps to run. Without names, all steps run.
run_queue() {
    local workers=$1 name pid
    shift
    (($#)) || set -- "${queue[@]}"

    # A step is `waiting` or `running` until it has ended. A step that was not selected counts as ended.
    local -A state=() name_of_pid=()
    for name; do
        require_step "$name"
        state[$name]=waiting
    done
    logs=$(mktemp -d)
    trap 'rm -rf "$logs"' EXIT

    while ((${#state[@]})); do
        for name in "${queue[@]}"; do
            ((${#name_of_pid[@]} < workers)) && can_start "$name" || continue
            echo "=== $name: started; its output is in $logs/$name.log"
            run_step "$name" >"$logs/$name.log" &
            name_of_pid[$!]=$name
            state[$name]=running
        done

        # `wait -n` would miss a step that has ended before the call.
        sleep 0.2
        for pid in "${!name_of_pid[@]}"; do
            kill -0 "$pid" 2>/dev/null && continue
            name=${name_of_pid[$pid]}
            cat "$logs/$name.log"
            unset "name_of_pid[$pid]" "state[$name]"
        done
    done
    print_times "$@"
}

can_start() {
    local earlier
    [[ ${state[$1]-} == waiting ]] || return 1
    for earlier in ${waits_for[$1]}; do
        [[ ! -v state[$earlier] ]] || return 1
    done
}

run_step() {
    local name=$1 start=$SECONDS result=ok
    # Bash lets a background job ignore Ctrl-C.
    trap - INT
    echo "=== $name"
    # Bash ignores `set -e` inside a condition, so the status is tested afterwards.
    (set -e; "step_${name//-/_}") </dev/null 2>&1
    (($? == 0)) || result=FAILED

    echo "=== $name: $result, $((SECONDS - start)) s"
    print_row "$name" "$start" $((SECONDS - start)) "$result" >"$logs/$name.row"
}

# Prints a Markdown table, and adds it to the summary of a GitHub job. Fails unless each step has passed.
print_times() {
    local name result=ok
    for name; do
        grep -qw ok "$logs/$name.row" || result=FAILED
    done
    {
        echo
        print_row Step "Start, s" "Time, s" Result
        print_row --- ---: ---: ---
        for name; do
            cat "$logs/$name.row"
        done
        print_row total 0 "$SECONDS" "$result"
    } | tee --append "${GITHUB_STEP_SUMMARY:-/dev/null}"
    [[ $result == ok ]]
}

print_row() { printf '| %-18s | %8s | %7s | %-6s |\n' "$@"; }
