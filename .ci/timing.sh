# shellcheck shell=bash
# Records where the time of .ci/run goes. Source it after .ci/shared.sh.

# One line for each finished step: its seconds, the percentage of the processors' time that was idle, and its name.
finished_steps=()
current_step='' step_began=0 idle_ticks_before=0 all_ticks_before=0

# Ends the current step, and begins the next one.
timed_step() { # NAME
  local user nice system idle waiting_for_disk
  read -r _ user nice system idle waiting_for_disk _ </proc/stat
  local idle_ticks=$((idle + waiting_for_disk))
  local all_ticks=$((user + nice + system + idle_ticks))
  if [ -n "$current_step" ] && ((all_ticks > all_ticks_before)); then
    local idle_percent=$((100 * (idle_ticks - idle_ticks_before) / (all_ticks - all_ticks_before)))
    finished_steps+=("$(printf '%5d s  %3d%% idle  %s' $((SECONDS - step_began)) "$idle_percent" "$current_step")")
  fi
  current_step=$1
  step_began=$SECONDS
  idle_ticks_before=$idle_ticks
  all_ticks_before=$all_ticks
  step "$1"
}

ten_slowest() { sort --numeric-sort --reverse | sed -n 1,10p; }

print_slowest_steps() { printf '%s\n' "${finished_steps[@]}" | ten_slowest; }

# Cargo names each test program when it starts it, and Rust's test harness ends with its duration.
print_slowest_test_programs() { # OUTPUT_OF_CARGO_TEST
  awk '
    $1 == "Running" { program = $NF; gsub(/.*\/|-[0-9a-f]+\)$/, "", program) }
    $1 == "Doc-tests" { program = "the examples in the documentation of " $2 }
    /^test result: .* finished in/ { printf "%5d s  %s\n", $NF, program }
  ' "$1" | ten_slowest
}
