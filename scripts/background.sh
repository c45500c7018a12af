# Functions for bash scripts that run a command in the background and show its output later.
# Source this file. It sets the traps that end those commands when the script ends.

background_logs=$(mktemp -d)
declare -A background_pids=()

# start NAME COMMAND... starts a command in a process group of its own.
start() {
	local name=$1
	shift
	set -m
	"$@" >"$background_logs/$name" 2>&1 </dev/null &
	background_pids[$name]=$!
	set +m
}

# finish NAME waits for that command, prints its output, and returns its exit status.
finish() {
	local code=0
	wait "${background_pids[$1]}" || code=$?
	unset "background_pids[$1]"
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
