//! The reactor's contract: every scenario runs on the kernel, with and without I/O threads, in a simulation without
//! faults and in one with random faults.
#![allow(unreachable_pub, clippy::unwrap_used, reason = "a test")]

mod clients;
mod closing;
mod flow;
mod harness;
mod long;
mod slots;
mod stepped;
mod time;
mod tls;

/// Generates a test of each scenario in one environment.
macro_rules! tests {
    ($environment:ident: $($module:ident: $($scenario:ident)*;)*) => {
        $(mod $module { $(#[test] fn $scenario() { super::super::$module::$scenario::<super::super::harness::$environment>(); })* })*
    };
}

macro_rules! in_every_environment {
    ($($scenarios:tt)*) => {
        mod kernel { tests! { Kernel: $($scenarios)* } }
        mod threaded { tests! { Threaded: $($scenarios)* } }
        mod encrypted_threaded { tests! { EncryptedThreaded: $($scenarios)* } }
        mod sim { tests! { Calm: $($scenarios)* } }
        mod rough { tests! { Rough: $($scenarios)* } }
        mod encrypted { tests! { EncryptedKernel: $($scenarios)* } }
        mod encrypted_rough { tests! { EncryptedRough: $($scenarios)* } }
    };
}

/// For scenarios that count bytes and calls.
macro_rules! without_encryption {
    ($($scenarios:tt)*) => {
        mod plain_kernel { tests! { Kernel: $($scenarios)* } }
        mod plain_threaded { tests! { Threaded: $($scenarios)* } }
        mod plain_sim { tests! { Calm: $($scenarios)* } }
        mod plain_rough { tests! { Rough: $($scenarios)* } }
    };
}

in_every_environment! {
    closing:
        lose_connection_flushes_all_output
        replies_are_flushed_after_the_peers_end_of_stream
        a_half_closed_connection_still_sends
        connection_lost_is_called_once_after_repeated_closes
        a_reset_is_reported_as_a_lost_connection
        closing_times_out_if_the_peer_does_not_read
        a_final_reply_is_delivered_despite_unread_input
        the_end_of_stream_is_read_after_a_short_read
        stop_flushes_and_closes_all_connections
        stop_times_out_if_a_peer_does_not_read
        writes_after_lose_connection_are_dropped;
    flow:
        a_stream_keeps_its_order_in_both_directions
        producers_are_paused_and_resumed
        output_above_the_hard_limit_aborts_the_connection
        no_input_is_lost_while_reading_is_paused
        a_large_buffer_is_not_copied;
    slots:
        a_stale_id_does_not_affect_the_new_connection_in_its_slot
        churn_leaks_no_connections
        messages_arrive_in_order_and_not_after_the_close
        connections_beyond_the_accept_budget_wait_for_the_next_turn
        refused_connections_receive_the_refusal_message;
    time:
        timers_fire_in_order_and_new_ones_in_the_next_turn
        cancelled_timers_do_not_fire
        only_input_restarts_the_idle_timeout
        a_connection_may_stay_open_after_a_timeout
        job_results_and_remote_calls_are_delivered;
    long:
        keepalives_are_sent_during_a_long_turn_until_their_limit
        a_nested_turn_accepts_and_serves_other_connections
        a_nested_turn_leaves_other_input_and_events_to_later_turns;
    clients:
        a_refused_attempt_is_reported_once
        failed_attempts_are_repeated_after_the_delay_of_the_factory
        the_reconnect_delay_starts_over_after_received_data
        host_names_are_resolved
        a_disconnected_connector_stops;
}

without_encryption! {
    flow:
        a_busy_connection_does_not_delay_the_others
        busy_connections_are_read_round_robin
        output_is_sent_with_one_write_after_the_commit;
    slots:
        queued_events_of_closed_connections_are_ignored;
}
