# Functions for bash scripts that run a command in the background and show its output later.
# Source this file. It sets the traps that end those commands when the script ends.

background_logs=$(mktemp -d)
declare -A background_pids=()

# start NAME COMMAND... starts a command in a process group of its own.
start() {
	set -m
	run_and_log "$@" </dev/null &
	background_pids[$1]=$!
	set +m
}

# run_and_log NAME COMMAND... reports a failure at once, because finish may be called much later.
run_and_log() {
	local name=$1 log=$background_logs/$1 since=$SECONDS code=0
	shift
	trap 'exit 130' TERM # Bash delays the trap until the command has cleaned up and ended.
	"$@" >"$log" 2>&1 || code=$?
	[ "$code" -eq 0 ] || printf '== %s has FAILED in the background. Its output ends with:\n%s\n' "$name" "$(tail -n 20 "$log")"
	echo "== $name, in the background: $((SECONDS - since)) s" >>"$log"
	return "$code"
}

# finish NAME waits for that command, prints its output, and returns its exit status.
finish() {
	local code=0
	wait "${background_pids[$1]}" || code=$?
	unset "background_pids[$1]"
	echo "== the output of $1"
	cat "$background_logs/$1"
	return "$code"
}

stop_background() {
	local pid
	for pid in "${background_pids[@]}"; do
		kill -- "-$pid" 2>/dev/null || true
		wait "$pid" 2>/dev/null || true
	done
	rm -rf "$background_logs"
}
trap stop_background EXIT
trap 'exit 130' INT TERM HUP
