//! Tests the public API against a server in the same process: one node, one partition, and a log
//! that commits everything it is given.
//!
//! This table lists the promises to applications and the tests of each. `core`:
//! `core/client/src/tests/`; `api`, `cancelling` and `twins`: here; the others: `client/tests/`.
//!
//! | promise | test |
//! |---|---|
//! | a call waits for its mount, for a bounded time | core `appends`: `nothing_is_sent_before_the_mount_is_ready`, `waiting_calls_fail_at_the_mount_timeout` |
//! | the mark is taken before a context is executed | core `appends`: `the_mark_of_a_context_is_taken_before_it_executes` |
//! | declining and failing end a context, once | `api`: `contexts_that_decline_fail_or_panic_end_as_that` |
//! | the own ReqId is the commit, and the loss of what was sent before | core `appends`: `an_append_is_acknowledged_by_its_req_id_in_the_feed`, `a_commit_proves_that_earlier_outstanding_appends_are_lost` |
//! | completion, application of the transaction, the mark, `on_application` | `api`: `a_committed_context_is_told_in_order` |
//! | in order within a partition, side by side otherwise | core `feeding`: `transactions_are_delivered_in_order_one_batch_at_a_time`; `statements`: `a_partition_that_applies_slowly_holds_no_other_up` |
//! | what fails to apply is reported, comes again, and its context is told after all | `statements`: `a_context_is_told_of_its_application_after_a_later_success` |
//! | a conflict is told at once; the context runs again once its cause is applied | `api`: `a_conflict_is_told_and_the_context_executed_on_what_was_applied`; core `appends`: `a_context_is_retried_only_after_the_conflicting_transaction_is_applied` |
//! | repetitions are ignored, gaps break the protocol | core `feeding`: `a_gap_in_the_feed_closes_the_connection_and_duplicates_are_ignored` |
//! | contexts of one client that want the same lock take turns | `turns`; core `turns` |
//! | flush: decided, and applied up to what is committed then | core `questions`: `a_flush_waits_until_earlier_calls_are_decided_and_the_commit_mark_is_applied` |
//! | what was sent ends in doubt when its partition is lost for long | `in_doubt`: `what_was_sent_when_the_only_node_died_ends_in_doubt` |
//! | outstanding appends are bounded; a nudge finds lost ones | core `appends`: `a_full_window_makes_calls_wait`, `appends_that_make_no_progress_are_decided_by_mounting_again` |
//! | partitions are chosen at run time; others refuse calls | `api`: `partitions_are_left_and_taken_up_again` |
//! | a client ahead of the log is told so | `bad_input`: `a_client_ahead_of_the_log_is_told_so` |
//! | data is loaded lazily, once, also after lost connections | `api`: `data_that_did_not_ride_along_is_loaded_once_for_all_who_want_it`; core `questions`: `requests_are_resent_after_their_connection_is_lost` |
//! | write, read and append locks; equal passes; the refusal names both | `statements`: `kinds_of_locks_conflict_as_they_should` |
//! | submissions can be awaited; deadlines and retry limits | core `appends`: `a_deadline_fails_unsent_calls_and_leaves_sent_calls_in_doubt`, `a_context_fails_when_its_retry_limit_is_reached` |
//! | an append's end is a value | `api`: `an_append_meets_conflicts_as_a_value`; `test_cluster`: `a_single_try_says_what_failed_it` |
//! | dropping withdraws, detaching does not | `cancelling`; core `cancelling` |
//! | what is in doubt can be asked about, and is told for certain | `in_doubt`; core `doubts` |
//! | a closure is executed as a context, and the value that was committed comes back | `closures` |
//! | a feed over all partitions gives each transaction once, also from stored marks, and takes up added partitions | `feed_all` |
//! | a feed is pulled, filtered before data is loaded, on its own, with a typed end | `feed` |
//! | two clients with one id do each other no harm: one ReqId is one transaction, and nobody is told of the other's as its own | `twins`; core `twins` |
//! | closing ends everything once | `api`: `closing_ends_the_calls_in_flight`; `cancelling`: `what_executes_while_its_client_closes_is_told_before_that_is_over`; core `appends`: `closing_the_client_ends_every_call_exactly_once` |

mod api;
mod cancelling;
pub(crate) mod loopback;
mod twins;
