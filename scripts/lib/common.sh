# shellcheck shell=bash disable=SC2034
# Sourced by the other scripts: paths, steps with their duration, and required programs.

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
cd "$ROOT" || exit
PYTHON="$ROOT/.venv/bin/python"
TARGET="${CARGO_TARGET_DIR:-$ROOT/target}"
CACHE="${XDG_CACHE_HOME:-$HOME/.cache}/marline"
# The SQL engine is built once per machine, outside of the checkout.
SQL_TARGET="$CACHE/sql"
# This checkout's copy of the unoptimised engine, which the builds of other checkouts do not replace.
DEBUG_ENGINE="$TARGET/engine/marline-sql"
# Recent versions of Redis and Valkey for benchmarks, each in a directory of its own.
export MARLINE_PEERS="${MARLINE_PEERS:-$CACHE/peers}"
# The Rust tests that start real clusters, and the longest other ones. They belong to scripts/verify.
SLOW_RUST_TESTS=(
    date::tests::every_day_round_trips
    loan_model::unit_that_gives_up_a_shared_loan
    node::cluster::
    releases::interrupted::
    script::tests::a_script_that_takes_too_much
    scripted::bundles::
    scripted::clocks::a_cluster_works_while_monotonic_clocks_drift
    scripted::disks::another_node_leads_within_10_s_if_the_disk_of_the_leader_is_slow
    scripted::disks::another_node_leads_within_5_s_if_the_disk_of_the_leader_is_full
    scripted::eviction::
    scripted::exactly_once::direct::a_failed_write_is_not_repeated
    scripted::exactly_once::rebalancing::
    scripted::failover::chosen_leader_stays_over_restarts_and_clients_notice_nothing
    scripted::loans::rehearsals::
    scripted::loans::remote::an_image_arrives_in_pieces
    scripted::loans::remote::random_members_and_new_ids
    scripted::loans::remote::small_units_copy_no_large_key
    scripted::machines::a_node_takes_part_3_s_after_its_network_is_back
    scripted::membership::a_follower_gets_its_snapshot
    scripted::membership::a_follower_that_lags_behind_under_load
    scripted::membership::a_machine_leaves_and_rejoins_with_an_empty_directory
    scripted::membership::a_member_that_is_paused
    scripted::membership::a_node_joins_under_load_without_client_errors
    scripted::membership::a_running_node_is_removed_under_load
    scripted::membership::a_snapshot_is_sent_again
    scripted::membership::shards_with_one_replica_move_without_data_loss
    scripted::readiness::a_restarted_node_is_ready
    scripted::recover_in_moves::
    scripted::recover_in_place::after_random_losses
    scripted::recover_in_place::recovery_is_repeated
    scripted::secrets::a_node_with_a_wrong_secret_stays_out_and_disturbs_nothing
    scripted::secrets::a_secret_is_replaced_under_load_without_closing_a_link
    search::tests::graphs::large_
    shard::plan::number_of_moves
    shard::plan::plan_reaches_a_balanced_placement
    shard::plan::replica_ids_are_never_reused
    shard::target::steps_are_safe
    store::fields::replicas_that_remove_expired_fields
    store::model::a_scan_returns_each_lasting_key_exactly_once
    tools::client::only_read_only_commands_are_repeated_after_a_missing_reply
)

# Exports MARLINE_BIN. Unless it names a binary already, the release build is made.
release_binary() {
    [ -z "${MARLINE_BIN:-}" ] || return 0
    cargo build --release --locked --quiet || return 1
    export MARLINE_BIN="$TARGET/release/marline"
}

# Prints the major version of rustc's LLVM. The format of a recorded profile depends on it.
llvm_version() {
    rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p'
}

# Builds the Rust tests, and with them $TARGET/debug/marline with the test profile.
build_tests() {
    RUSTC_WRAPPER="${RUSTC_WRAPPER:-$ROOT/scripts/lib/rustc-for-tests}" cargo test --locked --workspace --no-run --quiet
}

# with_shared_crates COMMAND...: its builds reuse the crates that any checkout has built from the same sources, and wait
# for other such builds. Incremental compilation, and several code units, would make a whole crate compile more slowly.
with_shared_crates() {
    CARGO_BUILD_BUILD_DIR="$CACHE/ci" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 \
        python3 scripts/lib/reuse_crates.py "$CACHE/ci" bash -c 'source scripts/lib/common.sh && "$@"' bash "$@"
}

# Builds $DEBUG_ENGINE. The caller holds the lock of reuse_crates.py, so the copy is that of this checkout.
debug_engine() {
    # Clippy is the compiler of our package: `cargo clippy` would analyse all dependencies a second time.
    RUSTC_WORKSPACE_WRAPPER=clippy-driver \
        cargo rustc --quiet --locked --manifest-path sql/Cargo.toml --target-dir "$SQL_TARGET" -- -D warnings \
        && install -D --preserve-timestamps "$SQL_TARGET/debug/marline-sql" "$DEBUG_ENGINE"
}

# rust_tests ARGUMENTS OF CARGO TEST: runs the Rust tests that build_tests has built, each with a time limit.
rust_tests() {
    python3 scripts/lib/time_limit.py cargo test --locked --workspace --no-fail-fast "$@"
}

# The tests of the SQL engine's reader of text files, which needs no DataFusion.
reader_tests() {
    python3 scripts/lib/time_limit.py cargo test --locked --manifest-path sql/reader/Cargo.toml --target-dir "$SQL_TARGET"
}

passed=0 failed=0 failed_steps=()

# step NAME COMMAND...: runs a command under a heading, and remembers a failure for `finish`.
step() {
    local name="$1" start=$SECONDS result=ok
    shift
    printf '\n== %s\n' "$name"
    if "$@"; then
        passed=$((passed + 1))
    else
        result=FAILED failed=$((failed + 1))
        failed_steps+=("$name")
    fi
    printf -- '-- %s: %s (%d s)\n' "$name" "$result" $((SECONDS - start))
    [ "$result" = ok ]
}

# logged FILE COMMAND...: copies the output of a command to a file.
logged() {
    "${@:2}" | tee "$1"
    return "${PIPESTATUS[0]}"
}

# Prints how many tests have passed and failed: by the last line of its input, or else by the totals of cargo test.
count_tests() {
    awk '/^test result: / { totals = totals " " $0 }
        NF { last = $0 }
        END {
            if (last !~ /^test result: / && last ~ /[0-9] (passed|failed|error)/) totals = last
            for (at = split(totals, words); at > 1; at--) {
                if (words[at] ~ /^passed/) passed += words[at - 1]
                if (words[at] ~ /^(failed|error)/) failed += words[at - 1]
            }
            print passed + 0, failed + 0
        }'
}

# suite NAME COMMAND...: a step that counts as the tests that it reports. If it fails or reports none, one has failed.
suite() {
    local log status=0 good bad passed_before=$passed failed_before=$failed
    log="$(mktemp)"
    step "$1" logged "$log" "${@:2}" || status=1
    read -r good bad < <(count_tests < "$log")
    if [ $((good + status)) -eq 0 ]; then
        status=1 && failed_steps+=("$1: no test has run")
    fi
    rm "$log"
    passed=$((passed_before + good)) failed=$((failed_before + (bad > status ? bad : status)))
    return $status
}

# Prints the totals of all steps as the last line. Exits with 1 if a step has failed.
finish() {
    local steps=${#failed_steps[@]}
    printf '\ntook %d s\n' "$SECONDS"
    [ "$steps" -eq 0 ] || printf 'failed: %s\n' "${failed_steps[@]}"
    printf '%d passed, %d failed\n' "$passed" $((failed > steps ? failed : steps))
    exit $((steps > 0))
}

# quietly COMMAND...: prints the output only if the command fails.
quietly() {
    local output
    output="$("$@" 2>&1)" || { printf '%s\n' "$output" >&2; return 1; }
}

# Tests with 10,000 connections need both ends of each as open files.
ulimit -n "$(ulimit -Hn)" 2> /dev/null || true
