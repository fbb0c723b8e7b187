# shellcheck shell=bash
# Runs the steps of .ci/run side by side, and records their times. A step is a function. Source this after .ci/shared.sh.

logs=$(mktemp -d)
declare -A process

clean_up() {
  jobs -rp | while read -r job; do kill -- "-$job" || true; done
  rm -r "$logs"
}
trap clean_up EXIT

# Starts a step in the background. It gets a process group of its own, so that all of it ends if another step fails.
start() { # STEP [NICENESS]
  set -m
  (
    renice -n "${2:-0}" -p "$BASHPID" >/dev/null
    TIMEFORMAT="$(printf '%-22s %5d' "$1" "$SECONDS") %0R %0U %0S"
    { time "$1" 2>&1; } 2>>"$logs/times"
  ) </dev/null >"$logs/$1" &
  process[$1]=$!
  set +m
}

# Starts a step that only gets the processor time that the others leave.
start_with_idle_time() { start "$1" 19; } # STEP

# Waits for steps, and prints their output. The script ends at the first one that has failed.
finish() { # STEP...
  local name status
  for name; do
    status=0
    wait "${process[$name]}" || status=$?
    step "$name"
    cat "$logs/$name"
    [ "$status" = 0 ] && continue
    # The output of later tests would bury the messages of failed ones, and so would their backtraces.
    sed -n '/^---- .* stdout ----$/,/^test result: FAILED/{/^stack backtrace:$/,/^$/d;p}' "$logs/$name"
    fail "the step $name has failed"
  done
}

run() { # STEP
  start "$1"
  finish "$1"
}

# Cargo names each test program when it starts it, and Rust's test harness ends with its duration.
print_slowest_test_programs() {
  awk '
    $1 == "Running" { program = $NF; gsub(/.*\/|-[0-9a-f]+\)$/, "", program) }
    $1 == "Doc-tests" { program = "the examples in the documentation of " $2 }
    /^test result: .* finished in/ { printf "%5d s  %s\n", $NF, program }
  ' "$logs"/* | sort --numeric-sort --reverse | sed -n 1,10p
}

print_times() { # BUDGET_IN_MINUTES
  step 'the slowest test programs of Rust'
  print_slowest_test_programs
  step 'the seconds of each step'
  awk '
    BEGIN { printf "%-22s %6s %6s %9s\n", "step", "start", "wall", "processor" }
    { printf "%-22s %6d %6d %9d\n", $1, $2, $3, $4 + $5 }
  ' "$logs/times"
  printf 'All steps have passed in %d minutes. The budget on two cores is %d.\n' $(((SECONDS + 59) / 60)) "$1"
}
