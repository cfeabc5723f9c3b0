SELECT pg_catalog.set_config('search_path', '', false);
CREATE SCHEMA awa;
CREATE TYPE awa.attempt_outcome AS ENUM (
    'completed',
    'recorded',
    'retried',
    'failed',
    'cancelled',
    'snoozed',
    'returned',
    'waiting'
);
CREATE TYPE awa.change_result AS (
	job_id bigint,
	outcome text,
	detail text,
	before jsonb,
	holder bigint,
	lane_id integer,
	lane_seq bigint,
	slot smallint,
	attempt smallint
);
CREATE TYPE awa.claim_part AS (
	lane_id integer,
	priority smallint,
	claim_no bigint,
	seqs int8multirange,
	slot smallint
);
CREATE TYPE awa.claimed_job AS (
	job_id bigint,
	lane_id integer,
	claim_no bigint,
	lane_seq bigint,
	queue text,
	priority smallint,
	kind text,
	args json,
	attempt smallint,
	max_attempts smallint,
	tags text[],
	metadata jsonb,
	errors jsonb,
	run_at timestamp with time zone,
	created_at timestamp with time zone,
	ready_at timestamp with time zone,
	claimed_at timestamp with time zone,
	deadline_at timestamp with time zone
);
CREATE TABLE awa.lanes (
    lane_id integer NOT NULL,
    queue text NOT NULL,
    priority smallint NOT NULL,
    enqueue_shard smallint DEFAULT 0 NOT NULL,
    copy smallint DEFAULT 0 NOT NULL,
    effective_priority smallint NOT NULL,
    is_closed boolean DEFAULT false NOT NULL,
    CONSTRAINT lanes_effective_priority_check CHECK (((effective_priority >= 1) AND (effective_priority <= 4))),
    CONSTRAINT lanes_priority_check CHECK (((priority >= 1) AND (priority <= 4))),
    CONSTRAINT lanes_queue_check CHECK (((length(queue) >= 1) AND (length(queue) <= 200)))
);
CREATE TYPE awa.claim_plan AS (
	queue text,
	runtime uuid,
	max_jobs integer,
	claimed_at timestamp with time zone,
	deadline interval,
	kinds text[],
	read_to jsonb,
	has_rate boolean,
	may_bypass boolean,
	lanes awa.lanes[],
	aged_lanes integer,
	aged_share integer,
	note awa.claimed_job,
	slot smallint
);
CREATE TYPE awa.claim_progress AS (
	parts awa.claim_part[],
	jobs integer,
	sweeps_left integer,
	has_more boolean,
	has_expired boolean,
	is_busy boolean,
	is_reading boolean,
	again_s double precision
);
CREATE TYPE awa.claimable AS (
	among int8multirange,
	passes text,
	next_seq bigint,
	again_s double precision,
	is_unfinished boolean
);
CREATE TYPE awa.ended_attempt AS (
	slot smallint,
	lane_id integer,
	claim_no bigint,
	lane_seq bigint,
	claimed_at timestamp with time zone,
	job_id bigint,
	kind text,
	queue text,
	priority smallint,
	unique_key bytea,
	concurrency_key text,
	parent_step bigint,
	attempt integer,
	allowed integer,
	reported text,
	outcome awa.attempt_outcome,
	closed_as awa.attempt_outcome,
	error jsonb,
	new_metadata jsonb,
	delay_s double precision,
	callback_id uuid,
	expires_at timestamp with time zone
);
CREATE TYPE awa.job_change AS (
	job_id bigint,
	source text,
	slot smallint,
	address tid,
	lane_id integer,
	lane_seq bigint,
	old_state text,
	old_queue text,
	unique_key bytea,
	concurrency_key text,
	parent_step bigint,
	target text,
	state text,
	queue text,
	priority smallint,
	route_shard smallint,
	attempt smallint,
	max_attempts smallint,
	run_at timestamp with time zone,
	attempted_at timestamp with time zone,
	finalized_at timestamp with time zone,
	callback_id uuid,
	unknown_until timestamp with time zone,
	metadata jsonb,
	errors jsonb,
	is_retry boolean,
	children_at timestamp with time zone,
	before jsonb
);
CREATE TYPE awa.job_edit AS (
	job_id bigint,
	source text,
	slot smallint,
	address tid,
	lane_id integer,
	lane_seq bigint,
	state text,
	queue text,
	attempt smallint,
	old_unique_key bytea,
	old_key text,
	unique_key bytea,
	concurrency_key text,
	concurrency_limit smallint,
	needs_place boolean,
	skip_reason text,
	kind text,
	args json,
	before jsonb
);
CREATE TYPE awa.job_options AS (
	kind text,
	queue text,
	priority integer,
	run_at timestamp with time zone,
	max_attempts integer,
	tags text[],
	metadata jsonb,
	ordering_key text,
	unique_opts jsonb,
	concurrency_key text,
	concurrency_limit integer
);
CREATE TYPE awa.job_stamps AS (
	ids bigint[],
	stamps jsonb[]
);
CREATE TYPE awa.lane_head AS (
	claim_no bigint,
	cursor bigint,
	owed int8multirange,
	total bigint,
	due int8multirange,
	high bigint,
	snap pg_snapshot,
	trusted bigint,
	open_slot smallint
);
CREATE TYPE awa.locked_job AS (
	job_id bigint,
	source text,
	slot smallint,
	address tid,
	lane_id integer,
	lane_seq bigint,
	state text,
	queue text,
	priority smallint,
	route_shard smallint,
	attempt smallint,
	max_attempts smallint,
	created_at timestamp with time zone,
	run_at timestamp with time zone,
	attempted_at timestamp with time zone,
	finalized_at timestamp with time zone,
	callback_id uuid,
	unknown_until timestamp with time zone,
	metadata jsonb,
	errors jsonb,
	unique_key bytea,
	concurrency_key text,
	parent_step bigint
);
CREATE TYPE awa.locked_row AS (
	job_id bigint,
	source text,
	slot smallint,
	address tid,
	lane_id integer,
	lane_seq bigint,
	state text,
	queue text,
	priority smallint,
	attempt smallint,
	max_attempts smallint,
	kind text,
	args json,
	tags text[],
	metadata jsonb,
	unique_key bytea,
	concurrency_key text,
	concurrency_limit smallint,
	replaced_at timestamp with time zone
);
CREATE TYPE awa.move_plan AS (
	lanes integer[],
	shards smallint[],
	befores jsonb[],
	stamps jsonb[],
	widths integer[],
	firsts integer[],
	targets integer[]
);
CREATE TYPE awa.new_item AS (
	job_id bigint,
	state text,
	reason text,
	error text,
	before jsonb,
	lane_id integer,
	lane_seq bigint,
	slot smallint,
	attempt smallint,
	found_seq bigint,
	found_deferred_at timestamp with time zone,
	processed_at timestamp with time zone
);
CREATE TYPE awa.new_places AS (
	ids bigint[],
	lanes integer[],
	seqs bigint[],
	slot smallint,
	routed bigint[],
	shards smallint[]
);
CREATE TYPE awa.new_rows AS (
	seqs int8multirange,
	jobs integer,
	slot smallint,
	cursor bigint,
	passed int8multirange,
	has_more boolean
);
CREATE TABLE awa.batch_operations (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    op_kind text NOT NULL,
    filter jsonb NOT NULL,
    spec jsonb NOT NULL,
    state text DEFAULT 'pending'::text NOT NULL,
    submitted_by text,
    submitted_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    started_at timestamp with time zone,
    finalized_at timestamp with time zone,
    cursor jsonb,
    total_matched bigint,
    processed bigint DEFAULT 0 NOT NULL,
    skipped bigint DEFAULT 0 NOT NULL,
    errored bigint DEFAULT 0 NOT NULL,
    last_error text,
    runner_instance uuid,
    retention_until timestamp with time zone,
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    reason text,
    priority smallint DEFAULT 2 NOT NULL,
    max_rows_per_second integer,
    scan_bound bigint,
    idempotency_key text,
    wait_until timestamp with time zone,
    chunks integer[],
    paused_from text,
    paused_by text,
    paused_at timestamp with time zone,
    paused_reason text,
    paced_until timestamp with time zone,
    not_before timestamp with time zone,
    max_jobs bigint,
    undo_of uuid,
    keeps_places boolean DEFAULT true NOT NULL,
    purge_began_at timestamp with time zone,
    throttle jsonb,
    spread_from timestamp with time zone,
    hold_jobs boolean DEFAULT false NOT NULL,
    to_erase boolean DEFAULT false NOT NULL,
    trial jsonb,
    approval jsonb,
    confirmed bigint,
    arrived_later bigint DEFAULT 0 NOT NULL,
    unchecked bigint,
    remains jsonb,
    waits_for jsonb,
    previewed bigint,
    previewed_at timestamp with time zone,
    left_before_scan bigint,
    remaining jsonb,
    remaining_detail jsonb,
    continues uuid,
    first_operation uuid,
    undo_until timestamp with time zone,
    still_running bigint DEFAULT 0 NOT NULL,
    reselected bigint DEFAULT 0 NOT NULL,
    hold_is_default boolean,
    CONSTRAINT batch_operations_max_jobs_check CHECK ((max_jobs > 0)),
    CONSTRAINT batch_operations_max_rows_per_second_check CHECK ((max_rows_per_second > 0)),
    CONSTRAINT batch_operations_paused_check CHECK (((state = 'paused'::text) = (paused_from IS NOT NULL))),
    CONSTRAINT batch_operations_paused_from_check CHECK ((paused_from = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text]))),
    CONSTRAINT batch_operations_priority_check CHECK (((priority >= 1) AND (priority <= 4))),
    CONSTRAINT batch_operations_state_check CHECK ((state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'paused'::text, 'cancelling'::text, 'completed'::text, 'cancelled'::text, 'failed'::text])))
)
WITH (fillfactor='50');
CREATE TABLE awa.crashes (
    at timestamp with time zone NOT NULL,
    place text NOT NULL,
    release text,
    worker_started_at timestamp with time zone NOT NULL,
    kinds text[] NOT NULL,
    job_id bigint,
    exit_reason text,
    CONSTRAINT crashes_place_check CHECK ((place = ANY (ARRAY['worker'::text, 'trial'::text, 'process'::text])))
);
ALTER TABLE ONLY awa.crashes REPLICA IDENTITY FULL;
CREATE TABLE awa.workflow_windows (
    workflow_id bigint NOT NULL,
    step_id bigint NOT NULL,
    places integer NOT NULL,
    children int8multirange NOT NULL
);
CREATE SEQUENCE awa.relay_lease
    START WITH 0
    INCREMENT BY 1
    MINVALUE -9223372036854775807
    NO MAXVALUE
    CACHE 1;
CREATE TABLE awa.approval_policies (
    id bigint NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    login text DEFAULT SESSION_USER NOT NULL,
    reason text,
    irreversible boolean DEFAULT false NOT NULL,
    kinds text[] DEFAULT '{}'::text[] NOT NULL,
    more_than bigint,
    expiry_seconds double precision DEFAULT 86400 NOT NULL,
    trusted_roles text[] DEFAULT '{}'::text[] NOT NULL,
    CONSTRAINT approval_policies_expiry_seconds_check CHECK (((expiry_seconds >= (1)::double precision) AND (expiry_seconds <= (31622400)::double precision))),
    CONSTRAINT approval_policies_more_than_check CHECK ((more_than >= 0))
);
CREATE TABLE awa.task_declarations (
    kind text NOT NULL,
    version text NOT NULL,
    keys jsonb NOT NULL,
    first_declared_at timestamp with time zone DEFAULT now() NOT NULL,
    last_declared_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE awa.callbacks (
    callback_id uuid DEFAULT gen_random_uuid() NOT NULL,
    job_id bigint NOT NULL,
    lane_seq bigint NOT NULL,
    claim_no bigint NOT NULL,
    lane_id integer NOT NULL,
    attempt smallint NOT NULL,
    queue text NOT NULL,
    kind text NOT NULL,
    attempted_at timestamp with time zone NOT NULL,
    registered_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    timeout_s double precision NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    waiting_since timestamp with time zone,
    resolution text,
    payload jsonb,
    error jsonb,
    resolved_at timestamp with time zone,
    resolved_by text,
    applied_at timestamp with time zone,
    led_to text,
    if_completed jsonb,
    if_failed jsonb,
    CONSTRAINT callbacks_check CHECK (((resolution IS NULL) = (resolved_at IS NULL))),
    CONSTRAINT callbacks_resolution_check CHECK ((resolution = ANY (ARRAY['complete'::text, 'fail'::text, 'retry'::text, 'resume'::text, 'time_out'::text, 'abandoned'::text]))),
    CONSTRAINT callbacks_timeout_s_check CHECK ((timeout_s > (0)::double precision))
)
WITH (fillfactor='70');
CREATE TABLE awa.ready_entries (
    lane_seq bigint NOT NULL,
    job_id bigint NOT NULL,
    txid xid8 NOT NULL,
    ready_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    run_at timestamp with time zone,
    lane_id integer NOT NULL,
    slot smallint NOT NULL,
    attempt smallint DEFAULT 0 NOT NULL,
    max_attempts smallint DEFAULT 25 NOT NULL,
    route_shard smallint,
    kind text NOT NULL,
    args json NOT NULL,
    tags text[],
    metadata jsonb,
    errors jsonb,
    unique_key bytea,
    route_key bytea,
    claim_id bigint,
    attempted_at timestamp with time zone,
    deadline_at timestamp with time zone,
    runtime_id uuid,
    closed_at timestamp with time zone,
    concurrency_key text,
    concurrency_limit smallint,
    parent_step bigint,
    replaced_at timestamp with time zone
)
WITH (fillfactor='90', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0', autovacuum_analyze_threshold='2000');
CREATE TABLE awa.deferred_jobs (
    job_id bigint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    run_at timestamp with time zone NOT NULL,
    deferred_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    priority smallint NOT NULL,
    attempt smallint DEFAULT 0 NOT NULL,
    max_attempts smallint DEFAULT 25 NOT NULL,
    route_shard smallint,
    state text NOT NULL,
    queue text NOT NULL,
    kind text NOT NULL,
    args json NOT NULL,
    tags text[],
    metadata jsonb,
    errors jsonb,
    unique_key bytea,
    route_key bytea,
    callback_id uuid,
    concurrency_key text,
    concurrency_limit smallint,
    unknown_until timestamp with time zone,
    first_deferred_at timestamp with time zone,
    held_by uuid,
    parent_step bigint,
    replaced_at timestamp with time zone,
    held_key bigint,
    has_turn boolean,
    CONSTRAINT deferred_jobs_callback_check CHECK (((state = 'waiting_external'::text) = (callback_id IS NOT NULL))),
    CONSTRAINT deferred_jobs_concurrency_check CHECK (((concurrency_key IS NULL) = (concurrency_limit IS NULL))),
    CONSTRAINT deferred_jobs_priority_check CHECK (((priority >= 1) AND (priority <= 4))),
    CONSTRAINT deferred_jobs_queue_check CHECK (((length(queue) >= 1) AND (length(queue) <= 200))),
    CONSTRAINT deferred_jobs_state_check CHECK ((state = ANY (ARRAY['scheduled'::text, 'retryable'::text, 'waiting_external'::text, 'available'::text])))
);
CREATE TABLE awa.batch_operation_blocks (
    operation_id uuid CONSTRAINT batch_operation_items_operation_id_not_null NOT NULL,
    first_id bigint CONSTRAINT batch_operation_items_job_id_not_null NOT NULL,
    state text DEFAULT 'pending'::text CONSTRAINT batch_operation_items_state_not_null NOT NULL,
    error text,
    processed_at timestamp with time zone,
    reason text,
    lane_id integer,
    lane_seq bigint,
    slot smallint,
    before jsonb,
    attempt smallint,
    found_seq bigint,
    found_deferred_at timestamp with time zone,
    offsets smallint[],
    lane_seqs bigint[],
    befores jsonb[],
    found_seqs bigint[],
    found_deferred_ats timestamp with time zone[],
    CONSTRAINT batch_operation_blocks_state_check CHECK ((state = ANY (ARRAY['pending'::text, 'processed'::text, 'skipped'::text, 'errored'::text])))
);
CREATE VIEW awa.block_items AS
 SELECT block.operation_id,
    (awa.range_start(block.first_id) + own.job_offset) AS job_id,
    block.state,
    block.error,
    block.processed_at,
    block.reason,
    block.lane_id,
    COALESCE(own.lane_seq, block.lane_seq) AS lane_seq,
    block.slot,
    COALESCE(own.before, block.before) AS before,
    block.attempt,
    COALESCE(own.found_seq, block.found_seq) AS found_seq,
    COALESCE(own.found_deferred_at, block.found_deferred_at) AS found_deferred_at,
    awa.changed_job((awa.range_start(block.first_id) + own.job_offset), block.before) AS changed_id,
    block.first_id,
    awa.block_offsets(block.first_id, block.offsets) AS offsets
   FROM (awa.batch_operation_blocks block
     CROSS JOIN LATERAL ( SELECT unnest(awa.block_offsets(block.first_id, block.offsets)) AS unnest,
            unnest(block.lane_seqs) AS unnest,
            unnest(block.befores) AS unnest,
            unnest(block.found_seqs) AS unnest,
            unnest(block.found_deferred_ats) AS unnest) own(job_offset, lane_seq, before, found_seq, found_deferred_at));
CREATE VIEW awa.batch_operation_items AS
 SELECT operation_id,
    job_id,
    state,
    error,
    processed_at,
    reason,
    lane_id,
    lane_seq,
    slot,
    before,
    attempt,
    found_seq,
    found_deferred_at,
    changed_id
   FROM awa.block_items;
CREATE SEQUENCE awa.workflow_step_ids
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE awa.workflow_steps (
    id bigint DEFAULT nextval('awa.workflow_step_ids'::regclass) NOT NULL,
    workflow_id bigint NOT NULL,
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    digest bigint,
    wake_at timestamp with time zone,
    signal_id bigint,
    child_count integer,
    type text NOT NULL,
    key text NOT NULL COLLATE pg_catalog."C",
    value json,
    children int8multirange,
    function text,
    classes text,
    compensates boolean,
    notes text,
    branch text
);
CREATE TABLE awa.rules (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    action text NOT NULL,
    spec jsonb NOT NULL,
    filter jsonb NOT NULL,
    queues text[],
    reason text,
    created_by text DEFAULT SESSION_USER NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    expires_at timestamp with time zone,
    swept_at timestamp with time zone,
    ended_at timestamp with time zone,
    ended_by text,
    ended_reason text,
    release_gap_s double precision,
    release_at timestamp with time zone,
    closed_at timestamp with time zone,
    databases text[],
    guards_up_to bigint,
    job_ids int8multirange,
    to_erase boolean DEFAULT false NOT NULL,
    app text,
    name text,
    version text,
    begins_at timestamp with time zone,
    divided_by integer,
    term_name text,
    term_hashes bigint[]
)
WITH (fillfactor='50');
CREATE TABLE awa.job_changes (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    job_id bigint NOT NULL,
    change text NOT NULL,
    actor text NOT NULL,
    login text DEFAULT SESSION_USER NOT NULL,
    set_fields text[]
);
CREATE TABLE awa.reselected_jobs (
    job_id bigint NOT NULL,
    operation_id uuid NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    last_step uuid NOT NULL,
    is_in_force boolean DEFAULT true NOT NULL
);
CREATE TABLE awa.rule_jobs (
    rule_id uuid NOT NULL,
    job_id bigint NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    outcome text NOT NULL,
    problem text,
    attempt smallint,
    held_from int8multirange,
    lane_id integer,
    lane_seq bigint,
    slot smallint,
    before jsonb,
    run_at timestamp with time zone,
    value_key bigint,
    found_seq bigint,
    found_deferred_at timestamp with time zone,
    CONSTRAINT rule_jobs_outcome_check CHECK ((outcome = ANY (ARRAY['held'::text, 'let_through'::text, 'changed'::text, 'left_alone'::text])))
);
CREATE TABLE awa.finished_jobs (
    job_id bigint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    run_at timestamp with time zone,
    attempted_at timestamp with time zone,
    finalized_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    priority smallint NOT NULL,
    attempt smallint NOT NULL,
    max_attempts smallint NOT NULL,
    route_shard smallint,
    state text NOT NULL,
    queue text NOT NULL,
    kind text NOT NULL,
    args json NOT NULL,
    tags text[],
    metadata jsonb,
    errors jsonb,
    unique_key bytea,
    route_key bytea,
    concurrency_key text,
    concurrency_limit smallint,
    parent_step bigint,
    replaced_at timestamp with time zone,
    runtime_id uuid,
    kept_until timestamp with time zone,
    kept_as_letter boolean,
    CONSTRAINT finished_jobs_state_check CHECK ((state = ANY (ARRAY['completed'::text, 'failed'::text, 'cancelled'::text])))
);
CREATE TABLE awa.runtimes (
    id uuid NOT NULL,
    state text DEFAULT 'alive'::text NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    roles text[] NOT NULL,
    queues jsonb DEFAULT '{}'::jsonb NOT NULL,
    started_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    heartbeat_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    open_since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    ended_at timestamp with time zone,
    settled boolean DEFAULT false NOT NULL,
    app text,
    schedules text[],
    settle_from xid8,
    on_failed text[],
    kinds text[],
    lost_slots integer DEFAULT 0 NOT NULL,
    lost_kinds text[] DEFAULT '{}'::text[] NOT NULL,
    blocked_s double precision DEFAULT 0 NOT NULL,
    blocked_by text,
    held bigint[],
    suspects bigint[],
    watched bigint,
    runs_alone boolean DEFAULT false NOT NULL,
    cleared bigint[],
    stopping boolean DEFAULT false NOT NULL,
    exit_reason text,
    started bigint[],
    started_in_process integer,
    release text,
    on_trial boolean,
    vouched_at timestamp with time zone,
    max_connections integer,
    connection_budget integer,
    supervisor_pid integer,
    connected_as text,
    task_version text,
    releases_turns boolean,
    all_queues_slots integer,
    abandoned_threads integer,
    abandoned_by text[],
    is_retiring boolean,
    replacement_waits text,
    except_queues text[],
    common_kinds text[],
    max_workers integer,
    silent_since timestamp with time zone,
    releases_permits boolean,
    retention jsonb,
    schema_version integer,
    CONSTRAINT runtimes_state_check CHECK ((state = ANY (ARRAY['alive'::text, 'stopped'::text, 'dead'::text])))
)
WITH (fillfactor='70');
CREATE TABLE awa.rule_declarations (
    app text NOT NULL,
    name text NOT NULL,
    version text NOT NULL,
    action text NOT NULL,
    spec jsonb NOT NULL,
    filter jsonb NOT NULL,
    first_declared_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    last_declared_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    divided_by integer
);
CREATE TABLE awa.concurrency_admissions (
    key text NOT NULL,
    place smallint NOT NULL,
    job_id bigint NOT NULL,
    CONSTRAINT concurrency_admissions_place_check CHECK ((place >= 1))
)
WITH (fillfactor='70', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.workflow_chores (
    id bigint DEFAULT nextval('awa.workflow_step_ids'::regclass) NOT NULL,
    workflow_id bigint NOT NULL,
    step_id bigint DEFAULT 0 NOT NULL,
    added_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    due_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    after bigint DEFAULT 0 NOT NULL,
    action text NOT NULL,
    children int8multirange,
    run_at timestamp with time zone,
    is_undoable boolean,
    runtime_id uuid
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.retention (
    name text NOT NULL,
    keep_s double precision NOT NULL
);
CREATE TABLE awa.ring_retention (
    one boolean DEFAULT true NOT NULL,
    keep_s double precision NOT NULL,
    CONSTRAINT ring_retention_one_check CHECK (one)
);
CREATE TABLE awa.rule_values (
    rule_id uuid NOT NULL,
    value_key bigint NOT NULL,
    value text,
    state text NOT NULL,
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    due_at timestamp with time zone NOT NULL,
    healthy_at timestamp with time zone,
    pause_s double precision,
    wave integer DEFAULT 0 NOT NULL,
    pending integer DEFAULT 0 NOT NULL,
    had_untried boolean DEFAULT false NOT NULL,
    used_s double precision DEFAULT 0 NOT NULL,
    running integer DEFAULT 0 NOT NULL,
    counted_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    turn_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    first_wave integer DEFAULT 5 NOT NULL,
    is_beside_flood boolean,
    first_backlog integer,
    CONSTRAINT rule_values_state_check CHECK ((state = ANY (ARRAY['noisy'::text, 'limited'::text, 'open'::text, 'recovering'::text, 'overdue'::text, 'closed'::text])))
)
WITH (fillfactor='30', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.cron_jobs (
    name text NOT NULL,
    app text NOT NULL,
    cron_expr text NOT NULL,
    timezone text NOT NULL,
    missed text NOT NULL,
    args json NOT NULL,
    next_fire_at timestamp with time zone,
    last_tick_at timestamp with time zone,
    fired_at timestamp with time zone,
    fired_count bigint DEFAULT 0 NOT NULL,
    last_job_id bigint,
    last_error text,
    paused_at timestamp with time zone,
    paused_by text,
    retired_at timestamp with time zone,
    declared_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    skipped_count bigint DEFAULT 0 NOT NULL,
    options jsonb NOT NULL,
    version text DEFAULT ''::text NOT NULL,
    every_s integer,
    recorded_since timestamp with time zone,
    jitter_s integer DEFAULT 0 NOT NULL,
    offset_s integer DEFAULT 0 NOT NULL,
    due_at timestamp with time zone GENERATED ALWAYS AS (timezone('UTC'::text, (timezone('UTC'::text, next_fire_at) + ((offset_s)::double precision * '00:00:01'::interval)))) STORED,
    start_at timestamp with time zone,
    end_at timestamp with time zone,
    CONSTRAINT cron_jobs_every_s_check CHECK ((every_s > 0)),
    CONSTRAINT cron_jobs_missed_check CHECK ((missed = ANY (ARRAY['coalesce'::text, 'catch_up'::text]))),
    CONSTRAINT cron_jobs_name_check CHECK (((length(name) >= 1) AND (length(name) <= 200))),
    CONSTRAINT cron_jobs_offset_s_check CHECK ((offset_s >= 0))
);
CREATE TABLE awa.workflow_settings (
    only_row boolean DEFAULT true NOT NULL,
    undo_s double precision NOT NULL,
    CONSTRAINT workflow_settings_only_row_check CHECK (only_row)
);
CREATE TABLE awa.cancelled_children (
    workflow_id bigint NOT NULL,
    job_id bigint NOT NULL,
    finalized_at timestamp with time zone NOT NULL,
    cancelled_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    before jsonb
);
CREATE TABLE awa.rule_failures (
    rule_id uuid NOT NULL,
    value_key bigint NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    job_id bigint NOT NULL,
    run_at timestamp with time zone,
    value text,
    is_requested boolean DEFAULT false NOT NULL,
    is_urgent boolean DEFAULT false NOT NULL,
    has_overrun boolean DEFAULT false NOT NULL,
    lane_seq bigint,
    took_s double precision
);
ALTER TABLE ONLY awa.rule_failures REPLICA IDENTITY FULL;
CREATE TABLE awa.attempts (
    lane_seq bigint NOT NULL,
    claim_no bigint NOT NULL,
    job_id bigint NOT NULL,
    runtime_id uuid NOT NULL,
    lane_id integer NOT NULL,
    claimed_at timestamp with time zone NOT NULL,
    progress jsonb,
    metadata jsonb,
    updated_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE VIEW awa.deferred_parts AS
 SELECT job_id AS id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    COALESCE(tags, '{}'::text[]) AS tags,
    awa.shown_metadata(parent_step, run_at, COALESCE((metadata - '_awa_progress'::text), '{}'::jsonb)) AS metadata,
    COALESCE(errors, '[]'::jsonb) AS errors,
    due_at AS run_at,
    created_at,
    deferred_at AS ready_at,
    NULL::timestamp with time zone AS attempted_at,
    NULL::timestamp with time zone AS finalized_at,
    NULL::timestamp with time zone AS deadline_at,
    NULL::uuid AS runtime_id,
    (COALESCE((route_shard)::integer, 0))::smallint AS enqueue_shard,
    (metadata -> '_awa_progress'::text) AS progress,
    is_shown
   FROM ( SELECT deferred_jobs.job_id,
            deferred_jobs.created_at,
            deferred_jobs.run_at,
            deferred_jobs.deferred_at,
            deferred_jobs.priority,
            deferred_jobs.attempt,
            deferred_jobs.max_attempts,
            deferred_jobs.route_shard,
            deferred_jobs.state,
            deferred_jobs.queue,
            deferred_jobs.kind,
            deferred_jobs.args,
            deferred_jobs.tags,
            deferred_jobs.metadata,
            deferred_jobs.errors,
            deferred_jobs.unique_key,
            deferred_jobs.route_key,
            deferred_jobs.callback_id,
            deferred_jobs.concurrency_key,
            deferred_jobs.concurrency_limit,
            deferred_jobs.unknown_until,
            deferred_jobs.first_deferred_at,
            deferred_jobs.held_by,
            deferred_jobs.parent_step,
            deferred_jobs.replaced_at,
            deferred_jobs.held_key,
            deferred_jobs.has_turn,
            deferred_jobs.run_at AS due_at,
            (NOT (awa.awaits_turn(deferred_jobs.parent_step, deferred_jobs.run_at) AND (deferred_jobs.state = ANY (ARRAY['scheduled'::text, 'retryable'::text])))) AS is_shown
           FROM awa.deferred_jobs
        UNION ALL
         SELECT deferred_jobs.job_id,
            deferred_jobs.created_at,
            deferred_jobs.run_at,
            deferred_jobs.deferred_at,
            deferred_jobs.priority,
            deferred_jobs.attempt,
            deferred_jobs.max_attempts,
            deferred_jobs.route_shard,
            deferred_jobs.state,
            deferred_jobs.queue,
            deferred_jobs.kind,
            deferred_jobs.args,
            deferred_jobs.tags,
            deferred_jobs.metadata,
            deferred_jobs.errors,
            deferred_jobs.unique_key,
            deferred_jobs.route_key,
            deferred_jobs.callback_id,
            deferred_jobs.concurrency_key,
            deferred_jobs.concurrency_limit,
            deferred_jobs.unknown_until,
            deferred_jobs.first_deferred_at,
            deferred_jobs.held_by,
            deferred_jobs.parent_step,
            deferred_jobs.replaced_at,
            deferred_jobs.held_key,
            deferred_jobs.has_turn,
            (deferred_jobs.run_at - awa.window_delay()),
            ((awa.awaits_turn(deferred_jobs.parent_step, deferred_jobs.run_at) IS TRUE) AND (deferred_jobs.state = ANY (ARRAY['scheduled'::text, 'retryable'::text])) AND ((deferred_jobs.run_at >= ( SELECT '9000-01-01 00:00:00+00'::timestamp with time zone AS timestamptz)) AND (deferred_jobs.run_at <= ( SELECT 'infinity'::timestamp with time zone AS timestamptz))))
           FROM awa.deferred_jobs) part;
CREATE VIEW awa.finished_places AS
 SELECT job_id AS id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    COALESCE(tags, '{}'::text[]) AS tags,
    COALESCE((metadata - '_awa_progress'::text), '{}'::jsonb) AS metadata,
    COALESCE(errors, '[]'::jsonb) AS errors,
    COALESCE(run_at, created_at) AS run_at,
    created_at,
    created_at AS ready_at,
    attempted_at,
    finalized_at,
    NULL::timestamp with time zone AS deadline_at,
    NULL::uuid AS runtime_id,
    (COALESCE((route_shard)::integer, 0))::smallint AS enqueue_shard,
    (metadata -> '_awa_progress'::text) AS progress
   FROM awa.finished_jobs f;
CREATE VIEW awa.lane_places AS
 SELECT r.job_id AS id,
    r.kind,
    l.queue,
        CASE
            WHEN (r.claim_id IS NULL) THEN 'available'::text
            WHEN (r.closed_at IS NULL) THEN 'running'::text
            ELSE 'completed'::text
        END AS state,
    l.priority,
    ((r.attempt + ((r.claim_id IS NOT NULL))::integer))::smallint AS attempt,
    r.max_attempts,
    r.args,
    COALESCE(r.tags, '{}'::text[]) AS tags,
    (COALESCE((r.metadata - '_awa_progress'::text), '{}'::jsonb) ||
        CASE
            WHEN ((r.claim_id IS NOT NULL) AND (r.closed_at IS NULL)) THEN COALESCE(( SELECT a.metadata
               FROM awa.attempts a
              WHERE (a.lane_seq = r.lane_seq)), '{}'::jsonb)
            ELSE '{}'::jsonb
        END) AS metadata,
    COALESCE(r.errors, '[]'::jsonb) AS errors,
    COALESCE(r.run_at, r.created_at) AS run_at,
    r.created_at,
    r.ready_at,
    r.attempted_at,
    r.closed_at AS finalized_at,
    r.deadline_at,
    r.runtime_id,
    l.enqueue_shard,
        CASE
            WHEN (r.closed_at IS NULL) THEN COALESCE(( SELECT a.progress
               FROM awa.attempts a
              WHERE (a.lane_seq = r.lane_seq)), (r.metadata -> '_awa_progress'::text))
            ELSE NULL::jsonb
        END AS progress
   FROM (awa.ready_entries r
     JOIN awa.lanes l ON ((l.lane_id = r.lane_id)));
CREATE VIEW awa.lane_jobs AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress
   FROM awa.lane_places;
CREATE VIEW awa.jobs AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress
   FROM ( SELECT lane_jobs.id,
            lane_jobs.kind,
            lane_jobs.queue,
            lane_jobs.state,
            lane_jobs.priority,
            lane_jobs.attempt,
            lane_jobs.max_attempts,
            lane_jobs.args,
            lane_jobs.tags,
            lane_jobs.metadata,
            lane_jobs.errors,
            lane_jobs.run_at,
            lane_jobs.created_at,
            lane_jobs.ready_at,
            lane_jobs.attempted_at,
            lane_jobs.finalized_at,
            lane_jobs.deadline_at,
            lane_jobs.runtime_id,
            lane_jobs.enqueue_shard,
            lane_jobs.progress,
            true AS is_shown
           FROM awa.lane_jobs
        UNION ALL
         SELECT deferred_parts.id,
            deferred_parts.kind,
            deferred_parts.queue,
            deferred_parts.state,
            deferred_parts.priority,
            deferred_parts.attempt,
            deferred_parts.max_attempts,
            deferred_parts.args,
            deferred_parts.tags,
            deferred_parts.metadata,
            deferred_parts.errors,
            deferred_parts.run_at,
            deferred_parts.created_at,
            deferred_parts.ready_at,
            deferred_parts.attempted_at,
            deferred_parts.finalized_at,
            deferred_parts.deadline_at,
            deferred_parts.runtime_id,
            deferred_parts.enqueue_shard,
            deferred_parts.progress,
            deferred_parts.is_shown
           FROM awa.deferred_parts
        UNION ALL
         SELECT finished_places.id,
            finished_places.kind,
            finished_places.queue,
            finished_places.state,
            finished_places.priority,
            finished_places.attempt,
            finished_places.max_attempts,
            finished_places.args,
            finished_places.tags,
            finished_places.metadata,
            finished_places.errors,
            finished_places.run_at,
            finished_places.created_at,
            finished_places.ready_at,
            finished_places.attempted_at,
            finished_places.finalized_at,
            finished_places.deadline_at,
            finished_places.runtime_id,
            finished_places.enqueue_shard,
            finished_places.progress,
            true
           FROM awa.finished_places) job
  WHERE is_shown;
CREATE VIEW awa.parked_jobs AS
 SELECT job_id,
    priority,
    concurrency_key,
    concurrency_limit,
    (awa.is_sequential(concurrency_key, metadata) IS TRUE) AS is_sequential
   FROM awa.deferred_jobs d
  WHERE ((state = 'available'::text) AND (held_by IS NULL));
CREATE TABLE awa.workflow_inbox (
    workflow_id bigint NOT NULL,
    step_id bigint DEFAULT 0 NOT NULL,
    added_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    delta integer DEFAULT 0 NOT NULL,
    unread boolean DEFAULT true NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
ALTER TABLE ONLY awa.workflow_inbox REPLICA IDENTITY FULL;
CREATE TABLE awa.workflow_values (
    workflow_id bigint NOT NULL,
    step_id bigint NOT NULL,
    job_id bigint NOT NULL,
    bytes integer DEFAULT 0 NOT NULL,
    value json,
    error jsonb,
    classes text,
    notes text
);
CREATE TABLE awa.overtaken_operations (
    operation_id uuid NOT NULL,
    overtaken_id uuid NOT NULL
);
CREATE TABLE awa.last_attempts (
    lane_seq bigint NOT NULL,
    job_id bigint NOT NULL,
    operation_id uuid NOT NULL,
    decided_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    reason text
);
CREATE TABLE awa.queue_meta (
    queue text NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    paused_by text,
    paused_at timestamp with time zone,
    enqueue_shards smallint DEFAULT 1 NOT NULL,
    description text,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    dlq_enabled boolean DEFAULT false NOT NULL,
    max_running integer,
    rate_limit integer,
    rate_period_s double precision,
    paused_reason text,
    running_divided_by integer,
    rate_divided_by integer,
    CONSTRAINT queue_meta_check CHECK (((rate_limit IS NULL) = (rate_period_s IS NULL))),
    CONSTRAINT queue_meta_enqueue_shards_check CHECK (((enqueue_shards >= 1) AND (enqueue_shards <= 64))),
    CONSTRAINT queue_meta_max_running_check CHECK (((max_running >= 1) AND (max_running <= 1000000))),
    CONSTRAINT queue_meta_queue_check CHECK (((length(queue) >= 1) AND (length(queue) <= 200))),
    CONSTRAINT queue_meta_rate_limit_check CHECK (((rate_limit >= 1) AND (rate_limit <= 1000000))),
    CONSTRAINT queue_meta_rate_period_s_check CHECK (((rate_period_s >= (0.1)::double precision) AND (rate_period_s <= (86400)::double precision)))
);
CREATE VIEW awa.lane_entries AS
 SELECT lane_id,
    lane_seq,
    job_id,
    kind,
    attempt,
    args,
    tags,
    errors,
    run_at,
    created_at,
    ready_at
   FROM awa.ready_entries r
  WHERE (claim_id IS NULL);
CREATE TABLE awa.workflow_signals (
    workflow_id bigint NOT NULL,
    id bigint DEFAULT nextval('awa.workflow_step_ids'::regclass) NOT NULL,
    sent_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    sent_by text NOT NULL,
    name text NOT NULL,
    payload json NOT NULL,
    classes text
);
CREATE VIEW awa.lane_rows AS
 SELECT lane_id,
    lane_seq,
    slot,
    txid,
    job_id,
    kind,
    attempt,
    created_at,
    run_at,
    args,
    tags,
    errors,
    (claim_id IS NULL) AS unclaimed,
    metadata
   FROM awa.ready_entries r;
CREATE TABLE awa.past_places (
    job_id bigint NOT NULL,
    lane_seq bigint NOT NULL,
    lane_id integer NOT NULL,
    attempt smallint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    ready_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    runtime_id uuid,
    outcome awa.attempt_outcome,
    reason text,
    left_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    CONSTRAINT past_places_check CHECK (((outcome IS NULL) <> (reason IS NULL)))
);
ALTER TABLE ONLY awa.past_places REPLICA IDENTITY FULL;
CREATE VIEW awa.job_claims AS
 SELECT r.job_id,
    r.lane_seq,
    (r.attempt + 1) AS attempt,
    r.runtime_id
   FROM awa.ready_entries r
  WHERE (r.claim_id IS NOT NULL)
UNION ALL
 SELECT p.job_id,
    p.lane_seq,
    (p.attempt + 1) AS attempt,
    p.runtime_id
   FROM awa.past_places p
  WHERE (p.outcome <> 'returned'::awa.attempt_outcome);
CREATE TABLE awa.rule_tallies (
    rule_id uuid NOT NULL,
    is_merged boolean DEFAULT false NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    size integer NOT NULL,
    keys bigint[] NOT NULL,
    succeeded integer[] NOT NULL,
    failed integer[] NOT NULL,
    undecided integer[]
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
ALTER TABLE ONLY awa.rule_tallies REPLICA IDENTITY FULL;
CREATE SEQUENCE awa.job_positions
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE awa.held_ranges (
    lane_id integer NOT NULL,
    seqs int8multirange NOT NULL,
    rules uuid[] NOT NULL,
    keys bigint[] NOT NULL,
    digest text NOT NULL,
    seen pg_snapshot NOT NULL,
    rested_at timestamp with time zone
)
WITH (fillfactor='30', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.past_runtimes (
    id uuid NOT NULL,
    release text,
    host text NOT NULL,
    pid integer NOT NULL,
    state text NOT NULL,
    started_at timestamp with time zone NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    last_seen_at timestamp with time zone
);
CREATE VIEW awa.known_runtimes AS
 SELECT t.id,
    t.release,
    t.host,
    t.pid,
    t.state,
    t.started_at,
    t.ended_at
   FROM awa.runtimes t
UNION ALL
 SELECT p.id,
    p.release,
    p.host,
    p.pid,
    p.state,
    p.started_at,
    p.ended_at
   FROM awa.past_runtimes p;
CREATE TABLE awa.rule_reservations (
    rule_id uuid NOT NULL,
    value_key bigint NOT NULL,
    job_id bigint NOT NULL,
    cost numeric NOT NULL,
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    renewed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.activity_totals (
    slot smallint NOT NULL,
    scope text NOT NULL,
    name text NOT NULL,
    outcome awa.attempt_outcome NOT NULL,
    jobs bigint NOT NULL,
    CONSTRAINT activity_totals_scope_check CHECK ((scope = ANY (ARRAY['queue'::text, 'kind'::text])))
)
WITH (fillfactor='50');
CREATE TABLE awa.dlq_entries (
    job_id bigint NOT NULL,
    dlq_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    reason text NOT NULL,
    queue text NOT NULL,
    kind text NOT NULL,
    fingerprint text NOT NULL,
    error text
);
CREATE TABLE awa.rule_starts (
    rule_id uuid NOT NULL,
    total bigint NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    jobs integer NOT NULL,
    value_key bigint DEFAULT 0 NOT NULL,
    value_total bigint,
    cost numeric,
    cost_total numeric
);
CREATE TABLE awa.stopping_handlers (
    key_hash bigint NOT NULL,
    lane_seq bigint NOT NULL,
    job_id bigint NOT NULL,
    runtime_id uuid NOT NULL,
    ended_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    delays_job boolean,
    place smallint
);
CREATE VIEW awa.awaited_handlers AS
 SELECT key_hash,
    lane_seq,
    job_id,
    runtime_id,
    ended_at,
    delays_job,
    place
   FROM awa.stopping_handlers h
  WHERE COALESCE(( SELECT ((r.state = 'alive'::text) OR ((r.state = 'stopped'::text) AND (r.ended_at > (now() - '00:00:10'::interval))))
           FROM awa.runtimes r
          WHERE (r.id = h.runtime_id)), ( SELECT true
           FROM awa.workflow_chores c
          WHERE ((c.workflow_id = h.job_id) AND (c.action = 'release'::text))
         LIMIT 1));
CREATE VIEW awa.active_rules AS
 SELECT id,
    action,
    spec,
    filter,
    queues,
    reason,
    created_by,
    created_at,
    expires_at,
    swept_at,
    ended_at,
    ended_by,
    ended_reason,
    release_gap_s,
    release_at,
    closed_at,
    databases,
    guards_up_to,
    job_ids,
    to_erase,
    app,
    name,
    version,
    begins_at,
    divided_by,
    term_name,
    term_hashes
   FROM awa.rules rule
  WHERE ((ended_at IS NULL) AND ((expires_at IS NULL) OR (expires_at > clock_timestamp())) AND ((begins_at IS NULL) OR (begins_at <= clock_timestamp())));
CREATE TABLE awa.activity (
    at timestamp with time zone NOT NULL,
    scope text NOT NULL,
    name text NOT NULL,
    seconds double precision NOT NULL,
    arrived bigint NOT NULL,
    started bigint NOT NULL,
    completed bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    cancelled bigint NOT NULL,
    other bigint NOT NULL,
    pickup bigint[] NOT NULL,
    run bigint[] NOT NULL,
    run_ms double precision,
    CONSTRAINT activity_scope_check CHECK ((scope = ANY (ARRAY['all'::text, 'queue'::text, 'kind'::text])))
);
CREATE TABLE awa.activity_history (
    at timestamp with time zone NOT NULL,
    seconds double precision NOT NULL,
    arrived bigint NOT NULL,
    started bigint NOT NULL,
    completed bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    run_ms double precision NOT NULL,
    step_s integer NOT NULL,
    scope text NOT NULL,
    name text NOT NULL,
    pickup bigint[] NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.activity_state (
    one boolean DEFAULT true NOT NULL,
    until timestamp with time zone,
    last_position bigint,
    blocks bigint[] DEFAULT '{}'::bigint[] NOT NULL,
    seen pg_snapshot,
    CONSTRAINT activity_state_one_check CHECK (one)
)
WITH (fillfactor='50');
CREATE TABLE awa.announced_skips (
    operation_id uuid NOT NULL,
    job_id bigint NOT NULL,
    reason text NOT NULL,
    detail text
);
ALTER TABLE awa.approval_policies ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.approval_policies_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.backlog_history (
    at timestamp with time zone NOT NULL,
    waiting bigint NOT NULL,
    step_s integer NOT NULL,
    is_truncated boolean NOT NULL,
    queue text NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.batch_operation_events (
    id bigint NOT NULL,
    operation_id uuid NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    actor text NOT NULL,
    from_state text,
    to_state text NOT NULL,
    reason text,
    changes jsonb,
    login text DEFAULT SESSION_USER,
    action text
);
ALTER TABLE awa.batch_operation_events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.batch_operation_events_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.batch_operation_holds (
    id bigint NOT NULL,
    held_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    held_by text NOT NULL,
    reason text,
    released_at timestamp with time zone,
    released_by text,
    released_reason text,
    held_login text,
    released_login text,
    CONSTRAINT batch_operation_holds_check CHECK (((released_at IS NULL) = (released_by IS NULL)))
);
ALTER TABLE awa.batch_operation_holds ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.batch_operation_holds_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.batch_operation_kinds (
    name text NOT NULL
);
CREATE TABLE awa.batch_operation_totals (
    operation_id uuid NOT NULL,
    outcome text NOT NULL,
    reason text NOT NULL,
    items bigint NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.busy_kinds (
    queue text NOT NULL,
    kind text NOT NULL,
    began_at timestamp with time zone NOT NULL,
    progress_at timestamp with time zone,
    seen_at timestamp with time zone NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.bypassed_locks (
    class integer NOT NULL,
    key integer NOT NULL,
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.celery_cancellations (
    job_id bigint NOT NULL,
    kind text NOT NULL,
    due_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.celery_chords (
    group_id text NOT NULL COLLATE pg_catalog."C",
    size integer,
    added integer DEFAULT 0 NOT NULL,
    ended integer DEFAULT 0 NOT NULL,
    error_job_id bigint,
    is_joined boolean DEFAULT false NOT NULL,
    changed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.celery_jobs (
    job_id bigint NOT NULL,
    task_id text NOT NULL COLLATE pg_catalog."C",
    check_at timestamp with time zone DEFAULT (clock_timestamp() + '2 days'::interval) NOT NULL,
    started_by uuid,
    started_attempt integer,
    reported text,
    retry json,
    has_continued boolean DEFAULT false NOT NULL
);
CREATE TABLE awa.celery_notes (
    app text NOT NULL,
    notes text[] NOT NULL,
    has_other_backend boolean DEFAULT true NOT NULL
);
CREATE TABLE awa.celery_parts (
    group_id text NOT NULL COLLATE pg_catalog."C",
    task_id text NOT NULL COLLATE pg_catalog."C",
    job_id bigint NOT NULL,
    place integer,
    state text NOT NULL,
    value bytea
);
CREATE TABLE awa.celery_results (
    task_id text NOT NULL COLLATE pg_catalog."C",
    job_id bigint,
    is_final boolean NOT NULL,
    state text NOT NULL,
    value bytea NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    changed_at timestamp with time zone
);
CREATE TABLE awa.celery_revoked (
    key text NOT NULL COLLATE pg_catalog."C",
    revoked_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.celery_workers (
    runtime_id uuid NOT NULL,
    name text NOT NULL,
    about json NOT NULL,
    totals json DEFAULT '{}'::json NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.checked_claims (
    lane_id integer NOT NULL,
    claim_no bigint NOT NULL,
    open_nos bigint[] NOT NULL
)
WITH (fillfactor='50');
CREATE SEQUENCE awa.claim_numbers
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE awa.confirmed_jobs (
    operation_id uuid NOT NULL,
    block bigint NOT NULL,
    ids int8multirange NOT NULL
);
CREATE TABLE awa.cron_declarations (
    name text NOT NULL,
    app text NOT NULL,
    version text NOT NULL,
    cron_expr text NOT NULL,
    every_s integer,
    timezone text NOT NULL,
    missed text NOT NULL,
    args json NOT NULL,
    options jsonb NOT NULL,
    first_declared_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    last_declared_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    start_at timestamp with time zone,
    end_at timestamp with time zone,
    CONSTRAINT cron_declarations_every_s_check CHECK ((every_s > 0)),
    CONSTRAINT cron_declarations_missed_check CHECK ((missed = ANY (ARRAY['coalesce'::text, 'catch_up'::text])))
);
CREATE TABLE awa.cron_ticks (
    name text NOT NULL,
    tick timestamp with time zone NOT NULL,
    state text NOT NULL,
    job_id bigint,
    check_at timestamp with time zone,
    backfilled_at timestamp with time zone,
    CONSTRAINT cron_ticks_state_check CHECK ((state = ANY (ARRAY['queued'::text, 'skipped'::text, 'enqueued'::text, 'completed'::text, 'failed'::text, 'cancelled'::text])))
);
CREATE VIEW awa.deferred_backlog AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress
   FROM awa.deferred_parts
  WHERE (is_shown AND (state <> 'waiting_external'::text));
CREATE VIEW awa.deferred_places AS
 SELECT job_id AS id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    COALESCE(tags, '{}'::text[]) AS tags,
    awa.shown_metadata(parent_step, run_at, COALESCE((metadata - '_awa_progress'::text), '{}'::jsonb)) AS metadata,
    COALESCE(errors, '[]'::jsonb) AS errors,
    awa.due_time(parent_step, run_at) AS run_at,
    created_at,
    deferred_at AS ready_at,
    NULL::timestamp with time zone AS attempted_at,
    NULL::timestamp with time zone AS finalized_at,
    NULL::timestamp with time zone AS deadline_at,
    NULL::uuid AS runtime_id,
    (COALESCE((route_shard)::integer, 0))::smallint AS enqueue_shard,
    (metadata -> '_awa_progress'::text) AS progress
   FROM awa.deferred_jobs d;
CREATE TABLE awa.descendant_searches (
    operation_id uuid NOT NULL,
    after_id bigint NOT NULL
);
CREATE VIEW awa.rule_actions AS
 SELECT action,
    rank,
    changes_jobs,
    admits,
    is_watched,
    fields,
    needs,
    example,
    required,
    in_place
   FROM ( VALUES ('cancel'::text,1,true,false,false,'{reason}'::text[],'{}'::text[],'{}, with an optional "reason"'::text,'{}'::text[],false), ('hold'::text,2,false,false,false,'{}'::text[],'{}'::text[],'{}'::text,'{}'::text[],false), ('move_queue'::text,3,true,false,false,'{queue,priority}'::text[],'{}'::text[],'{"queue": "slow"}, with an optional "priority"'::text,'{queue}'::text[],false), ('set_priority'::text,3,true,false,false,'{priority}'::text[],'{}'::text[],'{"priority": 4}'::text,'{priority}'::text[],false), ('breaker'::text,4,false,true,true,'{per,observe,failure_rate,min_attempts,max_open_seconds}'::text[],'{}'::text[],'{}, with an optional "per", "failure_rate", "min_attempts" and "max_open_seconds"'::text,'{}'::text[],false), ('fair'::text,5,false,true,true,'{per,observe}'::text[],'{}'::text[],'{"per": "tag:tenant"}'::text,'{per}'::text[],false), ('limit'::text,6,false,true,false,'{per,observe,max_running,rate_limit,rate_period_seconds,cost}'::text[],'{max_running,rate_limit}'::text[],'{"max_running": 2} or {"rate_limit": 100, "rate_period_seconds": 60}'::text,'{}'::text[],false)) traits(action, rank, changes_jobs, admits, is_watched, fields, needs, example, required, in_place);
CREATE VIEW awa.enforced_rules AS
 SELECT id,
    action,
    spec,
    queues,
    guards_up_to,
    job_ids
   FROM awa.active_rules rule
  WHERE ((NOT (action IN ( SELECT traits.action
           FROM awa.rule_actions traits
          WHERE traits.is_watched))) OR ((NOT awa.observes(spec)) AND (EXISTS ( SELECT
           FROM awa.rule_values tracked
          WHERE ((tracked.rule_id = rule.id) AND (tracked.state <> 'closed'::text))
         OFFSET 0))));
CREATE TABLE awa.erased_tasks (
    operation_id uuid NOT NULL,
    key text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE awa.event_notices (
    event_id bigint NOT NULL,
    operation_id uuid NOT NULL,
    attempts integer DEFAULT 1 NOT NULL,
    retry_at timestamp with time zone,
    error text
);
CREATE TABLE awa.events (
    id bigint NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    actor text NOT NULL,
    login text DEFAULT SESSION_USER NOT NULL,
    action text NOT NULL,
    subject text NOT NULL,
    queues text[],
    reason text,
    details jsonb NOT NULL
);
ALTER TABLE awa.events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.events_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.findings (
    key text NOT NULL,
    finding jsonb,
    rank smallint NOT NULL,
    episode uuid,
    began_at timestamp with time zone NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    endings integer DEFAULT 0 NOT NULL,
    announced jsonb DEFAULT '{}'::jsonb NOT NULL,
    episode_at timestamp with time zone,
    is_shared boolean DEFAULT false NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.fleet_members (
    node integer NOT NULL,
    name text NOT NULL,
    removed_at timestamp with time zone,
    generation integer,
    is_draining boolean DEFAULT false NOT NULL,
    has_placement boolean DEFAULT false NOT NULL,
    citus_table text
);
CREATE TABLE awa.fleet_operations (
    operation_id uuid NOT NULL,
    databases text[] NOT NULL,
    left_out text[] NOT NULL,
    max_jobs bigint
);
CREATE TABLE awa.granted_roles (
    name text NOT NULL,
    purpose text NOT NULL
);
CREATE TABLE awa.handler_stacks (
    job_id bigint NOT NULL,
    runtime_id uuid NOT NULL,
    requested_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    taken_at timestamp with time zone,
    frames jsonb
);
CREATE VIEW awa.held_by_value AS
 SELECT NULLIF(held_by, '00000000-0000-0000-0000-000000000000'::uuid) AS rule_id,
    held_key AS value_key,
    queue,
    priority,
    run_at,
    job_id,
    kind
   FROM awa.deferred_jobs deferred
  WHERE (held_key IS NOT NULL);
CREATE TABLE awa.http_sessions (
    digest bytea NOT NULL,
    actor text NOT NULL,
    role text NOT NULL,
    api_token_hmac bytea NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    CONSTRAINT http_sessions_api_token_hmac_check CHECK ((octet_length(api_token_hmac) = 32)),
    CONSTRAINT http_sessions_digest_check CHECK ((octet_length(digest) = 32))
);
CREATE VIEW awa.job_places AS
 SELECT lane_places.id,
    lane_places.kind,
    lane_places.queue,
    lane_places.state,
    lane_places.priority,
    lane_places.attempt,
    lane_places.max_attempts,
    lane_places.args,
    lane_places.tags,
    lane_places.metadata,
    lane_places.errors,
    lane_places.run_at,
    lane_places.created_at,
    lane_places.ready_at,
    lane_places.attempted_at,
    lane_places.finalized_at,
    lane_places.deadline_at,
    lane_places.runtime_id,
    lane_places.enqueue_shard,
    lane_places.progress
   FROM awa.lane_places
UNION ALL
 SELECT deferred_places.id,
    deferred_places.kind,
    deferred_places.queue,
    deferred_places.state,
    deferred_places.priority,
    deferred_places.attempt,
    deferred_places.max_attempts,
    deferred_places.args,
    deferred_places.tags,
    deferred_places.metadata,
    deferred_places.errors,
    deferred_places.run_at,
    deferred_places.created_at,
    deferred_places.ready_at,
    deferred_places.attempted_at,
    deferred_places.finalized_at,
    deferred_places.deadline_at,
    deferred_places.runtime_id,
    deferred_places.enqueue_shard,
    deferred_places.progress
   FROM awa.deferred_places
UNION ALL
 SELECT finished_places.id,
    finished_places.kind,
    finished_places.queue,
    finished_places.state,
    finished_places.priority,
    finished_places.attempt,
    finished_places.max_attempts,
    finished_places.args,
    finished_places.tags,
    finished_places.metadata,
    finished_places.errors,
    finished_places.run_at,
    finished_places.created_at,
    finished_places.ready_at,
    finished_places.attempted_at,
    finished_places.finalized_at,
    finished_places.deadline_at,
    finished_places.runtime_id,
    finished_places.enqueue_shard,
    finished_places.progress
   FROM awa.finished_places;
CREATE VIEW awa.job_records AS
 SELECT r.job_id,
    NULL::json AS doc,
    r.value AS bytes
   FROM awa.celery_results r
UNION ALL
 SELECT c.job_id,
    json_build_array(c.payload, c.error) AS doc,
    NULL::bytea AS bytes
   FROM awa.callbacks c
UNION ALL
 SELECT s.workflow_id AS job_id,
    s.value AS doc,
    NULL::bytea AS bytes
   FROM awa.workflow_steps s
  WHERE ((s.children IS NULL) AND (s.key !~~ '%!'::text))
UNION ALL
 SELECT s.workflow_id AS job_id,
    s.payload AS doc,
    NULL::bytea AS bytes
   FROM awa.workflow_signals s;
CREATE TABLE awa.job_results (
    job_id bigint NOT NULL,
    slot smallint NOT NULL,
    value json NOT NULL,
    notes text
)
PARTITION BY LIST (slot);
CREATE TABLE awa.job_results_kept (
    job_id bigint CONSTRAINT job_results_job_id_not_null NOT NULL,
    slot smallint CONSTRAINT job_results_slot_not_null NOT NULL,
    value json CONSTRAINT job_results_value_not_null NOT NULL,
    notes text
);
CREATE VIEW awa.job_rows AS
 SELECT 'lane'::text AS source,
    r.slot,
    r.ctid AS address,
    r.created_at,
    r.kind,
    r.args,
    r.tags,
    r.metadata,
    r.errors,
    r.unique_key,
    r.route_key,
    r.concurrency_key,
    r.concurrency_limit,
    r.parent_step,
    r.replaced_at
   FROM awa.ready_entries r
UNION ALL
 SELECT 'deferred'::text AS source,
    (0)::smallint AS slot,
    d.ctid AS address,
    d.created_at,
    d.kind,
    d.args,
    d.tags,
    d.metadata,
    d.errors,
    d.unique_key,
    d.route_key,
    d.concurrency_key,
    d.concurrency_limit,
    d.parent_step,
    d.replaced_at
   FROM awa.deferred_jobs d
UNION ALL
 SELECT 'finished'::text AS source,
    (0)::smallint AS slot,
    f.ctid AS address,
    f.created_at,
    f.kind,
    f.args,
    f.tags,
    f.metadata,
    f.errors,
    f.unique_key,
    f.route_key,
    f.concurrency_key,
    f.concurrency_limit,
    f.parent_step,
    f.replaced_at
   FROM awa.finished_jobs f;
CREATE VIEW awa.jobs_in_line AS
 SELECT job_id,
    concurrency_key,
    has_turn,
    awa.line_position(job_id, metadata) AS "position"
   FROM awa.deferred_jobs d
  WHERE (awa.is_sequential(concurrency_key, metadata) AND ((NOT awa.awaits_turn(parent_step, run_at)) OR (attempt > 0) OR (metadata ? '_awa_turn'::text)));
CREATE TABLE awa.kept_unique_keys (
    job_id bigint NOT NULL,
    key bytea NOT NULL,
    state text NOT NULL,
    kept_until timestamp with time zone NOT NULL
);
CREATE VIEW awa.running_jobs AS
 SELECT r.job_id AS id,
    r.kind,
    l.queue,
    'running'::text AS state,
    l.priority,
    ((r.attempt + 1))::smallint AS attempt,
    r.max_attempts,
    r.args,
    COALESCE(r.tags, '{}'::text[]) AS tags,
    (COALESCE((r.metadata - '_awa_progress'::text), '{}'::jsonb) || COALESCE(( SELECT a.metadata
           FROM awa.attempts a
          WHERE (a.lane_seq = r.lane_seq)), '{}'::jsonb)) AS metadata,
    COALESCE(r.errors, '[]'::jsonb) AS errors,
    COALESCE(r.run_at, r.created_at) AS run_at,
    r.created_at,
    r.ready_at,
    o.claimed_at AS attempted_at,
    NULL::timestamp with time zone AS finalized_at,
    o.deadline_at,
    t.id AS runtime_id,
    l.enqueue_shard,
    COALESCE(( SELECT a.progress
           FROM awa.attempts a
          WHERE (a.lane_seq = r.lane_seq)), (r.metadata -> '_awa_progress'::text)) AS progress
   FROM (((awa.runtimes t
     CROSS JOIN LATERAL awa.open_attempts(t.id, (t.open_since - '00:00:01'::interval)) o(lane_id, claim_no, lane_seq, claimed_at, deadline_at))
     JOIN awa.lanes l ON ((l.lane_id = o.lane_id)))
     CROSS JOIN LATERAL ( SELECT e.lane_seq,
            e.job_id,
            e.txid,
            e.ready_at,
            e.created_at,
            e.run_at,
            e.lane_id,
            e.slot,
            e.attempt,
            e.max_attempts,
            e.route_shard,
            e.kind,
            e.args,
            e.tags,
            e.metadata,
            e.errors,
            e.unique_key,
            e.route_key,
            e.claim_id,
            e.attempted_at,
            e.deadline_at,
            e.runtime_id,
            e.closed_at,
            e.concurrency_key,
            e.concurrency_limit,
            e.parent_step,
            e.replaced_at
           FROM awa.ready_entries e
          WHERE ((e.lane_id = o.lane_id) AND (e.lane_seq = o.lane_seq))
         OFFSET 0) r)
  WHERE (NOT t.settled);
CREATE VIEW awa.key_blockers AS
 SELECT 'halted'::text AS reason,
    f.concurrency_key AS key,
    f.job_id,
    f.kind,
    f.queue,
    (f.attempt)::integer AS failures,
    f.finalized_at AS since,
    f.errors
   FROM awa.finished_jobs f
  WHERE awa.halts_key(f.concurrency_key, f.state, f.metadata)
UNION ALL
 SELECT 'retried'::text AS reason,
    d.concurrency_key AS key,
    d.job_id,
    d.kind,
    d.queue,
    d.attempt AS failures,
    d.deferred_at AS since,
    d.errors
   FROM awa.deferred_jobs d
  WHERE (d.has_turn AND ((d.state = 'retryable'::text) IS TRUE))
UNION ALL
 SELECT 'retried'::text AS reason,
    ( SELECT e.concurrency_key
           FROM awa.ready_entries e
          WHERE (e.job_id = r.id)
          ORDER BY (e.lane_seq + 0) DESC
         LIMIT 1) AS key,
    r.id AS job_id,
    r.kind,
    r.queue,
    (r.attempt - 1) AS failures,
    r.attempted_at AS since,
    r.errors
   FROM awa.running_jobs r
  WHERE ((r.attempt > 3) AND (r.metadata ? '_awa_sequential'::text) AND (((r.errors -> '-1'::integer) -> 'attempt'::text) = to_jsonb((r.attempt - 1))))
UNION ALL
 SELECT 'handler'::text AS reason,
    j.concurrency_key AS key,
    h.job_id,
    j.kind,
    j.queue,
    j.attempt AS failures,
    h.ended_at AS since,
    NULL::jsonb AS errors
   FROM (awa.awaited_handlers h
     CROSS JOIN LATERAL ( SELECT d.concurrency_key,
            d.kind,
            d.queue,
            d.attempt
           FROM awa.deferred_jobs d
          WHERE (d.job_id = h.job_id)
        UNION ALL
         SELECT f.concurrency_key,
            f.kind,
            f.queue,
            f.attempt
           FROM awa.finished_jobs f
          WHERE ((f.job_id = h.job_id) AND ((f.state <> 'failed'::text) OR (h.runtime_id <> awa.no_runtime())))
 OFFSET 0) j)
  WHERE ((h.ended_at < (now() - '00:01:00'::interval)) AND (j.concurrency_key IS NOT NULL));
CREATE TABLE awa.kind_paces (
    kind text NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    run double precision[] NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.purged_operations (
    id uuid NOT NULL,
    continues uuid,
    first_operation uuid,
    purged_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE VIEW awa.known_operations AS
 SELECT o.id,
    o.continues,
    o.first_operation,
    (o.purge_began_at IS NOT NULL) AS is_purged
   FROM awa.batch_operations o
UNION ALL
 SELECT p.id,
    p.continues,
    p.first_operation,
    true AS is_purged
   FROM awa.purged_operations p
  WHERE (NOT (EXISTS ( SELECT
           FROM awa.batch_operations o
          WHERE (o.id = p.id)
         OFFSET 0)));
CREATE VIEW awa.lane_waiting AS
 SELECT r.job_id AS id,
    r.kind,
    l.queue,
    'available'::text AS state,
    l.priority,
    r.attempt,
    r.max_attempts,
    r.args,
    COALESCE(r.tags, '{}'::text[]) AS tags,
    COALESCE((r.metadata - '_awa_progress'::text), '{}'::jsonb) AS metadata,
    COALESCE(r.errors, '[]'::jsonb) AS errors,
    COALESCE(r.run_at, r.created_at) AS run_at,
    r.created_at,
    r.ready_at,
    NULL::timestamp with time zone AS attempted_at,
    NULL::timestamp with time zone AS finalized_at,
    NULL::timestamp with time zone AS deadline_at,
    NULL::uuid AS runtime_id,
    l.enqueue_shard,
    (r.metadata -> '_awa_progress'::text) AS progress,
    r.lane_id,
    r.lane_seq,
    r.slot
   FROM (awa.ready_entries r
     JOIN awa.lanes l ON ((l.lane_id = r.lane_id)))
  WHERE (r.claim_id IS NULL);
CREATE VIEW awa.lane_available AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress,
    lane_id,
    lane_seq,
    slot
   FROM awa.lane_waiting;
CREATE VIEW awa.lane_backlog AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress,
    lane_id,
    lane_seq,
    slot
   FROM awa.lane_backlog_of(NULL::text[], NULL::smallint) lane_backlog_of(id, kind, queue, state, priority, attempt, max_attempts, args, tags, metadata, errors, run_at, created_at, ready_at, attempted_at, finalized_at, deadline_at, runtime_id, enqueue_shard, progress, lane_id, lane_seq, slot);
CREATE VIEW awa.lane_candidates AS
 SELECT lane_id,
    lane_seq,
    slot,
    txid,
    job_id
   FROM awa.ready_entries r
  WHERE (claim_id IS NULL);
CREATE VIEW awa.lane_heads AS
 SELECT lane_id,
    queue,
    priority,
    enqueue_shard,
    effective_priority,
    (0)::bigint AS claim_no,
    (0)::bigint AS cursor,
    NULL::pg_snapshot AS seen,
    '{}'::int8multirange AS owed,
    NULL::timestamp with time zone AS claimed_at,
    NULL::smallint AS slot,
    (- (1)::bigint) AS last_dead,
    (0)::bigint AS total,
    COALESCE(( SELECT min(r.lane_seq) AS min
           FROM awa.ready_entries r
          WHERE ((r.lane_id = l.lane_id) AND (r.claim_id IS NULL))), '9223372036854775807'::bigint) AS first_waiting
   FROM awa.lanes l;
CREATE TABLE awa.lane_kinds (
    lane_id integer NOT NULL,
    read_to bigint NOT NULL,
    kinds text[] NOT NULL,
    seqs int8range[] NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
ALTER TABLE ONLY awa.lane_kinds REPLICA IDENTITY FULL;
CREATE VIEW awa.lane_passed AS
 SELECT lane_id,
    queue,
    priority,
    enqueue_shard,
    '9223372036854775807'::bigint AS passed_below
   FROM awa.lanes j;
CREATE VIEW awa.lane_waiting_by_id AS
 SELECT id,
    kind,
    queue,
    state,
    priority,
    attempt,
    max_attempts,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    ready_at,
    attempted_at,
    finalized_at,
    deadline_at,
    runtime_id,
    enqueue_shard,
    progress,
    lane_id,
    lane_seq,
    slot
   FROM awa.lane_waiting;
CREATE VIEW awa.lanes_by_id AS
 SELECT ('[null]'::jsonb || jsonb_agg(l.queue ORDER BY id.id)) AS queues,
    array_agg(COALESCE(l.priority, (0)::smallint) ORDER BY id.id) AS priorities
   FROM (generate_series(1, ( SELECT max(k.lane_id) AS max
           FROM awa.lanes k)) id(id)
     LEFT JOIN awa.lanes l ON ((l.lane_id = id.id)));
ALTER TABLE awa.lanes ALTER COLUMN lane_id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.lanes_lane_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.leases (
    name text NOT NULL,
    holder uuid NOT NULL,
    acquired_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    fence bigint DEFAULT 1 NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.limited_claims (
    lane_id integer NOT NULL,
    jobs integer NOT NULL,
    claimed_at timestamp with time zone NOT NULL
);
ALTER TABLE ONLY awa.limited_claims REPLICA IDENTITY FULL;
CREATE TABLE awa.list_values (
    list text NOT NULL COLLATE pg_catalog."C",
    value text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE awa.lists (
    name text NOT NULL COLLATE pg_catalog."C",
    path text NOT NULL,
    used_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE awa.maintenance_gate (
    unused boolean
);
ALTER TABLE ONLY awa.maintenance_gate REPLICA IDENTITY FULL;
CREATE TABLE awa.metered_operations (
    operation_id uuid NOT NULL,
    is_end boolean NOT NULL
);
CREATE TABLE awa.notices (
    id bigint NOT NULL,
    receiver text NOT NULL,
    episode uuid NOT NULL,
    event text NOT NULL,
    finding jsonb NOT NULL,
    began_at timestamp with time zone NOT NULL,
    at timestamp with time zone NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    retry_at timestamp with time zone DEFAULT now() NOT NULL,
    error text,
    delivered text[] DEFAULT '{}'::text[] NOT NULL
);
ALTER TABLE awa.notices ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.notices_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.older_debounced_jobs (
    job_id bigint NOT NULL,
    key bytea NOT NULL,
    superseded_by bigint
);
CREATE TABLE awa.operation_notices (
    operation_id uuid NOT NULL,
    attempts integer DEFAULT 1 NOT NULL,
    retry_at timestamp with time zone,
    error text
);
CREATE TABLE awa.operations_gate (
    unused boolean
);
ALTER TABLE ONLY awa.operations_gate REPLICA IDENTITY FULL;
CREATE TABLE awa.owed_follow_ups (
    id bigint NOT NULL,
    owed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    job_id bigint NOT NULL,
    kind text NOT NULL,
    queue text NOT NULL,
    priority smallint NOT NULL,
    attempt smallint NOT NULL,
    max_attempts smallint NOT NULL,
    args json NOT NULL,
    tags text[] NOT NULL,
    metadata jsonb NOT NULL,
    errors jsonb NOT NULL,
    progress jsonb,
    run_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    attempted_at timestamp with time zone,
    finalized_at timestamp with time zone
);
ALTER TABLE awa.owed_follow_ups ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.owed_follow_ups_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.plan_secret (
    single boolean DEFAULT true NOT NULL,
    secret bytea DEFAULT sha256((uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()))) NOT NULL,
    CONSTRAINT plan_secret_secret_check CHECK ((octet_length(secret) >= 32)),
    CONSTRAINT plan_secret_single_check CHECK (single)
);
CREATE TABLE awa.queue_paces (
    queue text NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    run double precision[] NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE awa.releases (
    release text NOT NULL,
    deployed_at timestamp with time zone,
    queues text[] DEFAULT '{}'::text[] NOT NULL,
    paused_at timestamp with time zone,
    paused_by text,
    paused_reason text,
    CONSTRAINT releases_release_check CHECK (((length(release) >= 1) AND (length(release) <= 200)))
);
CREATE TABLE awa.result_slots (
    slot smallint NOT NULL,
    state text NOT NULL,
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    expired_until timestamp with time zone,
    CONSTRAINT result_slots_state_check CHECK ((state = ANY (ARRAY['empty'::text, 'current'::text, 'closed'::text])))
);
CREATE TABLE awa.retention_horizon (
    one boolean DEFAULT true NOT NULL,
    deleted_upto timestamp with time zone NOT NULL,
    CONSTRAINT retention_horizon_one_check CHECK (one)
);
CREATE TABLE awa.revived_children (
    workflow_id bigint NOT NULL,
    job_id bigint NOT NULL,
    revived_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    attempt smallint NOT NULL,
    before jsonb NOT NULL
);
CREATE TABLE awa.ring (
    one boolean DEFAULT true NOT NULL,
    current_slot smallint DEFAULT 0 NOT NULL,
    slots smallint DEFAULT 8 NOT NULL,
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    trusted_from bigint DEFAULT 0 NOT NULL,
    system_identifier bigint NOT NULL,
    last_txid xid8 NOT NULL,
    sealed_txid xid8,
    sealed_seq bigint,
    CONSTRAINT ring_one_check CHECK (one)
);
CREATE TABLE awa.rule_attempts (
    rule_id uuid NOT NULL,
    lane_seq bigint NOT NULL,
    claim_no bigint NOT NULL,
    lane_id integer NOT NULL,
    value_key bigint DEFAULT 0 NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.rule_confirmations (
    rule_id uuid NOT NULL,
    runtime_id uuid NOT NULL
);
CREATE TABLE awa.rule_events (
    id bigint NOT NULL,
    rule_id uuid NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    event text NOT NULL,
    actor text NOT NULL,
    login text DEFAULT SESSION_USER NOT NULL,
    reason text,
    changes jsonb
);
ALTER TABLE awa.rule_events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME awa.rule_events_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE awa.rule_sweep (
    one boolean DEFAULT true NOT NULL,
    positions jsonb DEFAULT '{}'::jsonb NOT NULL,
    rules uuid[] DEFAULT '{}'::uuid[] NOT NULL,
    began_at timestamp with time zone,
    ended_at timestamp with time zone,
    sampled_at timestamp with time zone,
    CONSTRAINT rule_sweep_one_check CHECK (one)
)
WITH (fillfactor='50');
CREATE TABLE awa.rule_totals (
    rule_id uuid NOT NULL,
    affected bigint NOT NULL,
    unevaluated bigint NOT NULL,
    conflicts bigint NOT NULL
);
CREATE TABLE awa.schema_migrations (
    name text NOT NULL,
    checksum text NOT NULL,
    applied_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    version integer DEFAULT 0 NOT NULL,
    oldest_program integer DEFAULT 0 NOT NULL
);
CREATE TABLE awa.schema_objects (
    kind text NOT NULL,
    name text NOT NULL,
    digest text NOT NULL,
    server integer NOT NULL
);
CREATE TABLE awa.standby_waits (
    duty text NOT NULL,
    since timestamp with time zone NOT NULL,
    checked_at timestamp with time zone NOT NULL
);
CREATE VIEW awa.stopping_operations AS
 SELECT id,
    op_kind,
    state,
    filter,
    spec,
    confirmed,
    started_at,
    ((op_kind = ANY (ARRAY['cancel'::text, 'erase'::text])) AND (max_jobs IS NULL) AND (trial IS NULL) AND ((approval ->> 'state'::text) IS DISTINCT FROM 'requested'::text) AND ((not_before > clock_timestamp()) IS NOT TRUE)) AS is_decided
   FROM awa.batch_operations
  WHERE ((state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'paused'::text])) AND (awa.kind_is(op_kind, 'cancels'::text) OR (op_kind = 'erase'::text) OR ((undo_of IS NOT NULL) AND awa.holds_by_default(op_kind, spec, undo_of, NULL::bigint))));
CREATE VIEW awa.stored_lane_jobs AS
 SELECT job_id,
    kind,
    attempt,
    args,
    tags,
    metadata,
    errors,
    run_at,
    created_at,
    unique_key,
    concurrency_key,
    route_shard,
    lane_id,
    lane_seq,
    (claim_id IS NOT NULL) AS is_passed,
    ((claim_id IS NOT NULL) AND (closed_at IS NULL)) AS is_unsure,
    closed_at,
    runtime_id
   FROM awa.ready_entries r;
CREATE VIEW awa.stored_jobs AS
 SELECT 'lanes'::text AS place,
    r.job_id AS id,
    r.kind,
    (( SELECT l.queues
           FROM awa.lanes_by_id l) ->> r.lane_id) AS queue,
    (( SELECT l.priorities
           FROM awa.lanes_by_id l))[r.lane_id] AS priority,
        CASE
            WHEN r.is_passed THEN 'completed'::text
            ELSE 'available'::text
        END AS state,
    ((r.attempt + (r.is_passed)::integer))::smallint AS attempt,
    r.args,
    COALESCE(r.tags, '{}'::text[]) AS tags,
    awa.without_progress(r.metadata) AS metadata,
    COALESCE(r.errors, '[]'::jsonb) AS errors,
    COALESCE(r.run_at, r.created_at) AS run_at,
    r.created_at,
    r.closed_at AS finalized_at,
    r.runtime_id,
    r.unique_key,
    r.concurrency_key,
    r.route_shard,
    r.lane_id,
    r.lane_seq,
    r.is_unsure
   FROM awa.stored_lane_jobs r
UNION ALL
 SELECT 'deferred'::text AS place,
    d.job_id AS id,
    d.kind,
    d.queue,
    d.priority,
    d.state,
    d.attempt,
    d.args,
    COALESCE(d.tags, '{}'::text[]) AS tags,
    awa.without_progress(awa.shown_metadata(d.parent_step, d.run_at, d.metadata)) AS metadata,
    COALESCE(d.errors, '[]'::jsonb) AS errors,
    awa.due_time(d.parent_step, d.run_at) AS run_at,
    d.created_at,
    NULL::timestamp with time zone AS finalized_at,
    NULL::uuid AS runtime_id,
    d.unique_key,
    d.concurrency_key,
    d.route_shard,
    NULL::integer AS lane_id,
    NULL::bigint AS lane_seq,
    false AS is_unsure
   FROM awa.deferred_jobs d
UNION ALL
 SELECT 'finished'::text AS place,
    f.job_id AS id,
    f.kind,
    f.queue,
    f.priority,
    f.state,
    f.attempt,
    f.args,
    COALESCE(f.tags, '{}'::text[]) AS tags,
    awa.without_progress(f.metadata) AS metadata,
    COALESCE(f.errors, '[]'::jsonb) AS errors,
    COALESCE(f.run_at, f.created_at) AS run_at,
    f.created_at,
    f.finalized_at,
    NULL::uuid AS runtime_id,
    f.unique_key,
    f.concurrency_key,
    f.route_shard,
    NULL::integer AS lane_id,
    NULL::bigint AS lane_seq,
    false AS is_unsure
   FROM awa.finished_jobs f;
CREATE TABLE awa.stranded_attempts (
    lane_seq bigint NOT NULL,
    open_since timestamp with time zone,
    job_id bigint,
    rescued_at timestamp with time zone
);
CREATE TABLE awa.task_keys (
    kind text NOT NULL,
    unique_opts jsonb,
    concurrency_key text,
    args_form jsonb,
    parameters text,
    options text
);
CREATE TABLE awa.task_renames (
    kind text NOT NULL,
    path text NOT NULL,
    new_name text NOT NULL,
    renamed_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE awa.unchecked_jobs (
    operation_id uuid NOT NULL,
    job_id bigint NOT NULL
);
CREATE TABLE awa.unique_keys (
    key bytea NOT NULL,
    job_id bigint NOT NULL
)
WITH (fillfactor='90', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.unmatched_values (
    operation_id uuid NOT NULL,
    value text NOT NULL COLLATE pg_catalog."C",
    has_job boolean DEFAULT false NOT NULL
);
CREATE VIEW awa.waiting_backlog AS
 SELECT lane_backlog.id,
    lane_backlog.kind,
    lane_backlog.queue,
    lane_backlog.state,
    lane_backlog.priority,
    lane_backlog.attempt,
    lane_backlog.max_attempts,
    lane_backlog.args,
    lane_backlog.tags,
    lane_backlog.metadata,
    lane_backlog.errors,
    lane_backlog.run_at,
    lane_backlog.created_at,
    lane_backlog.ready_at,
    lane_backlog.attempted_at,
    lane_backlog.finalized_at,
    lane_backlog.deadline_at,
    lane_backlog.runtime_id,
    lane_backlog.enqueue_shard,
    lane_backlog.progress,
    lane_backlog.lane_id,
    lane_backlog.lane_seq,
    lane_backlog.slot
   FROM awa.lane_backlog
UNION ALL
 SELECT deferred_backlog.id,
    deferred_backlog.kind,
    deferred_backlog.queue,
    deferred_backlog.state,
    deferred_backlog.priority,
    deferred_backlog.attempt,
    deferred_backlog.max_attempts,
    deferred_backlog.args,
    deferred_backlog.tags,
    deferred_backlog.metadata,
    deferred_backlog.errors,
    deferred_backlog.run_at,
    deferred_backlog.created_at,
    deferred_backlog.ready_at,
    deferred_backlog.attempted_at,
    deferred_backlog.finalized_at,
    deferred_backlog.deadline_at,
    deferred_backlog.runtime_id,
    deferred_backlog.enqueue_shard,
    deferred_backlog.progress,
    NULL::integer AS lane_id,
    NULL::bigint AS lane_seq,
    NULL::smallint AS slot
   FROM awa.deferred_backlog;
CREATE VIEW awa.waiting_jobs AS
 SELECT lane_available.id,
    lane_available.kind,
    lane_available.queue,
    lane_available.state,
    lane_available.priority,
    lane_available.attempt,
    lane_available.max_attempts,
    lane_available.args,
    lane_available.tags,
    lane_available.metadata,
    lane_available.errors,
    lane_available.run_at,
    lane_available.created_at,
    lane_available.ready_at,
    lane_available.attempted_at,
    lane_available.finalized_at,
    lane_available.deadline_at,
    lane_available.runtime_id,
    lane_available.enqueue_shard,
    lane_available.progress,
    lane_available.lane_id,
    lane_available.lane_seq,
    lane_available.slot
   FROM awa.lane_available
UNION ALL
 SELECT deferred_backlog.id,
    deferred_backlog.kind,
    deferred_backlog.queue,
    deferred_backlog.state,
    deferred_backlog.priority,
    deferred_backlog.attempt,
    deferred_backlog.max_attempts,
    deferred_backlog.args,
    deferred_backlog.tags,
    deferred_backlog.metadata,
    deferred_backlog.errors,
    deferred_backlog.run_at,
    deferred_backlog.created_at,
    deferred_backlog.ready_at,
    deferred_backlog.attempted_at,
    deferred_backlog.finalized_at,
    deferred_backlog.deadline_at,
    deferred_backlog.runtime_id,
    deferred_backlog.enqueue_shard,
    deferred_backlog.progress,
    NULL::integer AS lane_id,
    NULL::bigint AS lane_seq,
    NULL::smallint AS slot
   FROM awa.deferred_backlog;
CREATE VIEW awa.waiting_places AS
 SELECT lane_waiting_by_id.id,
    lane_waiting_by_id.kind,
    lane_waiting_by_id.queue,
    lane_waiting_by_id.state,
    lane_waiting_by_id.priority,
    lane_waiting_by_id.attempt,
    lane_waiting_by_id.max_attempts,
    lane_waiting_by_id.args,
    lane_waiting_by_id.tags,
    lane_waiting_by_id.metadata,
    lane_waiting_by_id.errors,
    lane_waiting_by_id.run_at,
    lane_waiting_by_id.created_at,
    lane_waiting_by_id.ready_at,
    lane_waiting_by_id.attempted_at,
    lane_waiting_by_id.finalized_at,
    lane_waiting_by_id.deadline_at,
    lane_waiting_by_id.runtime_id,
    lane_waiting_by_id.enqueue_shard,
    lane_waiting_by_id.progress,
    lane_waiting_by_id.lane_id,
    lane_waiting_by_id.lane_seq,
    lane_waiting_by_id.slot
   FROM awa.lane_waiting_by_id
UNION ALL
 SELECT d.id,
    d.kind,
    d.queue,
    d.state,
    d.priority,
    d.attempt,
    d.max_attempts,
    d.args,
    d.tags,
    d.metadata,
    d.errors,
    d.run_at,
    d.created_at,
    d.ready_at,
    d.attempted_at,
    d.finalized_at,
    d.deadline_at,
    d.runtime_id,
    d.enqueue_shard,
    d.progress,
    NULL::integer AS lane_id,
    NULL::bigint AS lane_seq,
    NULL::smallint AS slot
   FROM awa.deferred_places d
  WHERE (d.state <> 'waiting_external'::text);
CREATE VIEW awa.wanted_rules AS
 SELECT DISTINCT ON (app, name) app,
    name,
    version,
    action,
    spec,
    filter,
    first_declared_at,
    last_declared_at,
    divided_by
   FROM awa.rule_declarations declared
  WHERE (EXISTS ( SELECT
           FROM awa.runtimes worker
          WHERE ((worker.state = 'alive'::text) AND (worker.app = declared.app) AND (('	'::text || declared.version) = ANY (worker.schedules)))))
  ORDER BY app, name, first_declared_at DESC;
CREATE TABLE awa.workflow_places (
    job_id bigint NOT NULL,
    workflow_id bigint NOT NULL,
    step_id bigint NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
CREATE TABLE awa.workflow_signal_gates (
    workflow_id bigint NOT NULL,
    sender bigint,
    lane_seq bigint,
    name text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');
ALTER TABLE ONLY awa.workflow_signal_gates REPLICA IDENTITY FULL;
CREATE TABLE awa.workflow_signal_keys (
    workflow_id bigint NOT NULL,
    signal_id bigint DEFAULT nextval('awa.workflow_step_ids'::regclass) NOT NULL,
    sent_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C"
);
ALTER TABLE ONLY awa.job_results ATTACH PARTITION awa.job_results_kept FOR VALUES IN ('-1');
ALTER TABLE ONLY awa.activity_history
    ADD CONSTRAINT activity_history_pkey PRIMARY KEY (step_s, scope, at, name);
ALTER TABLE ONLY awa.activity
    ADD CONSTRAINT activity_pkey PRIMARY KEY (scope, at, name);
ALTER TABLE ONLY awa.activity_state
    ADD CONSTRAINT activity_state_pkey PRIMARY KEY (one);
ALTER TABLE ONLY awa.activity_totals
    ADD CONSTRAINT activity_totals_pkey PRIMARY KEY (slot, scope, name, outcome);
ALTER TABLE ONLY awa.announced_skips
    ADD CONSTRAINT announced_skips_pkey PRIMARY KEY (operation_id, job_id);
ALTER TABLE ONLY awa.approval_policies
    ADD CONSTRAINT approval_policies_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.attempts
    ADD CONSTRAINT attempts_pkey PRIMARY KEY (lane_seq);
ALTER TABLE ONLY awa.backlog_history
    ADD CONSTRAINT backlog_history_pkey PRIMARY KEY (step_s, at, queue);
ALTER TABLE ONLY awa.batch_operation_blocks
    ADD CONSTRAINT batch_operation_blocks_pkey PRIMARY KEY (operation_id, first_id);
ALTER TABLE ONLY awa.batch_operation_events
    ADD CONSTRAINT batch_operation_events_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.batch_operation_holds
    ADD CONSTRAINT batch_operation_holds_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.batch_operation_kinds
    ADD CONSTRAINT batch_operation_kinds_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.batch_operation_totals
    ADD CONSTRAINT batch_operation_totals_pkey PRIMARY KEY (operation_id, outcome, reason);
ALTER TABLE ONLY awa.batch_operations
    ADD CONSTRAINT batch_operations_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.busy_kinds
    ADD CONSTRAINT busy_kinds_pkey PRIMARY KEY (queue, kind);
ALTER TABLE ONLY awa.bypassed_locks
    ADD CONSTRAINT bypassed_locks_pkey PRIMARY KEY (class, key);
ALTER TABLE ONLY awa.callbacks
    ADD CONSTRAINT callbacks_pkey PRIMARY KEY (callback_id);
ALTER TABLE ONLY awa.cancelled_children
    ADD CONSTRAINT cancelled_children_pkey PRIMARY KEY (workflow_id, job_id);
ALTER TABLE ONLY awa.celery_cancellations
    ADD CONSTRAINT celery_cancellations_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.celery_chords
    ADD CONSTRAINT celery_chords_pkey PRIMARY KEY (group_id);
ALTER TABLE ONLY awa.celery_jobs
    ADD CONSTRAINT celery_jobs_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.celery_notes
    ADD CONSTRAINT celery_notes_pkey PRIMARY KEY (app);
ALTER TABLE ONLY awa.celery_parts
    ADD CONSTRAINT celery_parts_pkey PRIMARY KEY (group_id, task_id);
ALTER TABLE ONLY awa.celery_results
    ADD CONSTRAINT celery_results_pkey PRIMARY KEY (task_id);
ALTER TABLE ONLY awa.celery_revoked
    ADD CONSTRAINT celery_revoked_pkey PRIMARY KEY (key);
ALTER TABLE ONLY awa.celery_workers
    ADD CONSTRAINT celery_workers_pkey PRIMARY KEY (runtime_id);
ALTER TABLE ONLY awa.checked_claims
    ADD CONSTRAINT checked_claims_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY awa.concurrency_admissions
    ADD CONSTRAINT concurrency_admissions_pkey PRIMARY KEY (key, place);
ALTER TABLE ONLY awa.confirmed_jobs
    ADD CONSTRAINT confirmed_jobs_pkey PRIMARY KEY (operation_id, block);
ALTER TABLE ONLY awa.cron_declarations
    ADD CONSTRAINT cron_declarations_pkey PRIMARY KEY (name, app, version);
ALTER TABLE ONLY awa.cron_jobs
    ADD CONSTRAINT cron_jobs_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.cron_ticks
    ADD CONSTRAINT cron_ticks_pkey PRIMARY KEY (name, tick);
ALTER TABLE awa.deferred_jobs
    ADD CONSTRAINT deferred_jobs_parked_check CHECK (((state <> 'available'::text) OR (concurrency_key IS NOT NULL) OR (held_by IS NOT NULL))) NOT VALID;
ALTER TABLE ONLY awa.deferred_jobs
    ADD CONSTRAINT deferred_jobs_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.descendant_searches
    ADD CONSTRAINT descendant_searches_pkey PRIMARY KEY (operation_id);
ALTER TABLE ONLY awa.dlq_entries
    ADD CONSTRAINT dlq_entries_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.erased_tasks
    ADD CONSTRAINT erased_tasks_pkey PRIMARY KEY (operation_id, key);
ALTER TABLE ONLY awa.event_notices
    ADD CONSTRAINT event_notices_pkey PRIMARY KEY (event_id);
ALTER TABLE ONLY awa.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.findings
    ADD CONSTRAINT findings_pkey PRIMARY KEY (key);
ALTER TABLE ONLY awa.finished_jobs
    ADD CONSTRAINT finished_jobs_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.fleet_members
    ADD CONSTRAINT fleet_members_pkey PRIMARY KEY (node);
ALTER TABLE ONLY awa.fleet_operations
    ADD CONSTRAINT fleet_operations_pkey PRIMARY KEY (operation_id);
ALTER TABLE ONLY awa.granted_roles
    ADD CONSTRAINT granted_roles_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.handler_stacks
    ADD CONSTRAINT handler_stacks_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.held_ranges
    ADD CONSTRAINT held_ranges_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY awa.http_sessions
    ADD CONSTRAINT http_sessions_pkey PRIMARY KEY (digest);
ALTER TABLE ONLY awa.job_changes
    ADD CONSTRAINT job_changes_pkey PRIMARY KEY (job_id, at);
ALTER TABLE ONLY awa.job_results
    ADD CONSTRAINT job_results_pkey PRIMARY KEY (job_id, slot);
ALTER TABLE ONLY awa.job_results_kept
    ADD CONSTRAINT job_results_kept_pkey PRIMARY KEY (job_id, slot);
ALTER TABLE ONLY awa.kept_unique_keys
    ADD CONSTRAINT kept_unique_keys_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.kind_paces
    ADD CONSTRAINT kind_paces_pkey PRIMARY KEY (kind);
ALTER TABLE ONLY awa.lanes
    ADD CONSTRAINT lanes_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY awa.lanes
    ADD CONSTRAINT lanes_queue_priority_enqueue_shard_copy_key UNIQUE (queue, priority, enqueue_shard, copy);
ALTER TABLE ONLY awa.last_attempts
    ADD CONSTRAINT last_attempts_pkey PRIMARY KEY (lane_seq);
ALTER TABLE ONLY awa.leases
    ADD CONSTRAINT leases_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.list_values
    ADD CONSTRAINT list_values_pkey PRIMARY KEY (list, value);
ALTER TABLE ONLY awa.lists
    ADD CONSTRAINT lists_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.metered_operations
    ADD CONSTRAINT metered_operations_pkey PRIMARY KEY (operation_id, is_end);
ALTER TABLE awa.batch_operations
    ADD CONSTRAINT more_jobs_than_confirmed CHECK ((total_matched <= confirmed)) NOT VALID;
ALTER TABLE ONLY awa.notices
    ADD CONSTRAINT notices_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.older_debounced_jobs
    ADD CONSTRAINT older_debounced_jobs_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.operation_notices
    ADD CONSTRAINT operation_notices_pkey PRIMARY KEY (operation_id);
ALTER TABLE ONLY awa.overtaken_operations
    ADD CONSTRAINT overtaken_operations_pkey PRIMARY KEY (operation_id, overtaken_id);
ALTER TABLE ONLY awa.owed_follow_ups
    ADD CONSTRAINT owed_follow_ups_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.past_runtimes
    ADD CONSTRAINT past_runtimes_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.plan_secret
    ADD CONSTRAINT plan_secret_pkey PRIMARY KEY (single);
ALTER TABLE ONLY awa.purged_operations
    ADD CONSTRAINT purged_operations_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.queue_meta
    ADD CONSTRAINT queue_meta_pkey PRIMARY KEY (queue);
ALTER TABLE ONLY awa.queue_paces
    ADD CONSTRAINT queue_paces_pkey PRIMARY KEY (queue);
ALTER TABLE ONLY awa.ready_entries
    ADD CONSTRAINT ready_entries_pkey PRIMARY KEY (lane_id, lane_seq);
ALTER TABLE ONLY awa.releases
    ADD CONSTRAINT releases_pkey PRIMARY KEY (release);
ALTER TABLE ONLY awa.reselected_jobs
    ADD CONSTRAINT reselected_jobs_by_job PRIMARY KEY (job_id, operation_id);
ALTER TABLE ONLY awa.result_slots
    ADD CONSTRAINT result_slots_pkey PRIMARY KEY (slot);
ALTER TABLE ONLY awa.retention_horizon
    ADD CONSTRAINT retention_horizon_pkey PRIMARY KEY (one);
ALTER TABLE ONLY awa.retention
    ADD CONSTRAINT retention_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.revived_children
    ADD CONSTRAINT revived_children_pkey PRIMARY KEY (workflow_id, job_id);
ALTER TABLE ONLY awa.ring
    ADD CONSTRAINT ring_pkey PRIMARY KEY (one);
ALTER TABLE ONLY awa.ring_retention
    ADD CONSTRAINT ring_retention_pkey PRIMARY KEY (one);
ALTER TABLE ONLY awa.rule_attempts
    ADD CONSTRAINT rule_attempts_pkey PRIMARY KEY (rule_id, lane_seq);
ALTER TABLE ONLY awa.rule_confirmations
    ADD CONSTRAINT rule_confirmations_pkey PRIMARY KEY (rule_id, runtime_id);
ALTER TABLE ONLY awa.rule_declarations
    ADD CONSTRAINT rule_declarations_pkey PRIMARY KEY (app, name, version);
ALTER TABLE ONLY awa.rule_events
    ADD CONSTRAINT rule_events_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.rule_jobs
    ADD CONSTRAINT rule_jobs_pkey PRIMARY KEY (rule_id, job_id);
ALTER TABLE ONLY awa.rule_reservations
    ADD CONSTRAINT rule_reservations_pkey PRIMARY KEY (rule_id, value_key, job_id);
ALTER TABLE ONLY awa.rule_starts
    ADD CONSTRAINT rule_starts_pkey PRIMARY KEY (rule_id, at, total);
ALTER TABLE ONLY awa.rule_sweep
    ADD CONSTRAINT rule_sweep_pkey PRIMARY KEY (one);
ALTER TABLE ONLY awa.rule_totals
    ADD CONSTRAINT rule_totals_pkey PRIMARY KEY (rule_id);
ALTER TABLE ONLY awa.rule_values
    ADD CONSTRAINT rule_values_pkey PRIMARY KEY (rule_id, value_key);
ALTER TABLE ONLY awa.rules
    ADD CONSTRAINT rules_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.runtimes
    ADD CONSTRAINT runtimes_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.schema_migrations
    ADD CONSTRAINT schema_migrations_pkey PRIMARY KEY (name);
ALTER TABLE ONLY awa.schema_objects
    ADD CONSTRAINT schema_objects_pkey PRIMARY KEY (kind, name);
ALTER TABLE ONLY awa.standby_waits
    ADD CONSTRAINT standby_waits_pkey PRIMARY KEY (duty);
ALTER TABLE ONLY awa.stopping_handlers
    ADD CONSTRAINT stopping_handlers_pkey PRIMARY KEY (key_hash, lane_seq);
ALTER TABLE ONLY awa.stranded_attempts
    ADD CONSTRAINT stranded_attempts_pkey PRIMARY KEY (lane_seq);
ALTER TABLE ONLY awa.task_declarations
    ADD CONSTRAINT task_declarations_pkey PRIMARY KEY (kind, version);
ALTER TABLE ONLY awa.task_keys
    ADD CONSTRAINT task_keys_pkey PRIMARY KEY (kind);
ALTER TABLE ONLY awa.task_renames
    ADD CONSTRAINT task_renames_pkey PRIMARY KEY (kind, path, new_name);
ALTER TABLE ONLY awa.unchecked_jobs
    ADD CONSTRAINT unchecked_jobs_pkey PRIMARY KEY (operation_id, job_id);
ALTER TABLE ONLY awa.unique_keys
    ADD CONSTRAINT unique_keys_pkey PRIMARY KEY (key);
ALTER TABLE ONLY awa.unmatched_values
    ADD CONSTRAINT unmatched_values_pkey PRIMARY KEY (operation_id, value);
ALTER TABLE ONLY awa.workflow_chores
    ADD CONSTRAINT workflow_chores_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.workflow_places
    ADD CONSTRAINT workflow_places_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY awa.workflow_settings
    ADD CONSTRAINT workflow_settings_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY awa.workflow_signal_gates
    ADD CONSTRAINT workflow_signal_gates_int8range_int8range1_int8range2_excl EXCLUDE USING gist (int8range(workflow_id, workflow_id, '[]'::text) WITH &&, int8range((hashtext(name))::bigint, (hashtext(name))::bigint, '[]'::text) WITH &&, int8range(sender, sender, '[]'::text) WITH &&);
ALTER TABLE ONLY awa.workflow_signal_keys
    ADD CONSTRAINT workflow_signal_keys_pkey PRIMARY KEY (workflow_id, name, key);
ALTER TABLE ONLY awa.workflow_signals
    ADD CONSTRAINT workflow_signals_pkey PRIMARY KEY (workflow_id, id);
ALTER TABLE ONLY awa.workflow_steps
    ADD CONSTRAINT workflow_steps_pkey PRIMARY KEY (id);
ALTER TABLE ONLY awa.workflow_steps
    ADD CONSTRAINT workflow_steps_workflow_id_key_key UNIQUE (workflow_id, key);
ALTER TABLE ONLY awa.workflow_values
    ADD CONSTRAINT workflow_values_pkey PRIMARY KEY (workflow_id, step_id, job_id);
ALTER TABLE ONLY awa.workflow_windows
    ADD CONSTRAINT workflow_windows_pkey PRIMARY KEY (workflow_id, step_id);
CREATE INDEX activity_at_idx ON awa.activity USING btree (at);
CREATE INDEX attempts_job_id_idx ON awa.attempts USING btree (job_id);
CREATE INDEX attempts_runtime_id_idx ON awa.attempts USING btree (runtime_id);
CREATE INDEX batch_operation_events_by_time ON awa.batch_operation_events USING btree (at);
CREATE INDEX batch_operation_events_of_gates ON awa.batch_operation_events USING btree (at) WHERE (action IS NOT NULL);
CREATE INDEX batch_operation_events_operation_id_id_idx ON awa.batch_operation_events USING btree (operation_id, id);
CREATE UNIQUE INDEX batch_operation_holds_expr_idx ON awa.batch_operation_holds USING btree (((released_at IS NULL))) WHERE (released_at IS NULL);
CREATE INDEX batch_operations_begun ON awa.batch_operations USING btree (id) WHERE (state = ANY (ARRAY['running'::text, 'paused'::text, 'cancelling'::text]));
CREATE INDEX batch_operations_finalized_at_idx ON awa.batch_operations USING btree (finalized_at) WHERE (finalized_at IS NOT NULL);
CREATE INDEX batch_operations_first_operation_idx ON awa.batch_operations USING btree (first_operation) WHERE (first_operation IS NOT NULL);
CREATE INDEX batch_operations_holding ON awa.batch_operations USING btree (priority, op_kind) WHERE ((state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'paused'::text])) AND hold_jobs);
CREATE UNIQUE INDEX batch_operations_idempotency_key_idx ON awa.batch_operations USING btree (idempotency_key) WHERE (idempotency_key IS NOT NULL);
CREATE INDEX batch_operations_line ON awa.batch_operations USING btree (((state <> 'cancelling'::text)), priority, ((state = 'pending'::text)), submitted_at, id) WHERE (state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'cancelling'::text]));
CREATE INDEX batch_operations_order ON awa.batch_operations USING btree (GREATEST(submitted_at, not_before), id) WHERE (state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'paused'::text]));
CREATE INDEX batch_operations_priority_submitted_at_id_idx ON awa.batch_operations USING btree (priority, submitted_at, id) WHERE (state = ANY (ARRAY['pending'::text, 'scanning'::text, 'running'::text, 'paused'::text, 'cancelling'::text]));
CREATE INDEX batch_operations_renames ON awa.batch_operations USING btree (submitted_at) WHERE ((op_kind = 'set_kind'::text) OR ((spec ->> 'op_kind'::text) = 'set_kind'::text));
CREATE INDEX batch_operations_reruns ON awa.batch_operations USING btree (id) WHERE (op_kind = 'rerun'::text);
CREATE INDEX batch_operations_retention_until_idx ON awa.batch_operations USING btree (retention_until) WHERE (retention_until IS NOT NULL);
CREATE INDEX batch_operations_submitted_at_id_idx ON awa.batch_operations USING btree (submitted_at DESC, id DESC);
CREATE INDEX batch_operations_undo_of_idx ON awa.batch_operations USING btree (undo_of) WHERE (undo_of IS NOT NULL);
CREATE INDEX batch_operations_waiting ON awa.batch_operations USING btree (id) WHERE ((state = ANY (ARRAY['pending'::text, 'running'::text, 'paused'::text])) AND (waits_for IS NOT NULL));
CREATE INDEX callbacks_applied_at_idx ON awa.callbacks USING btree (applied_at) WHERE (applied_at IS NOT NULL);
CREATE INDEX callbacks_expires_at_idx ON awa.callbacks USING btree (expires_at) WHERE (resolved_at IS NULL);
CREATE INDEX callbacks_job_id_idx ON awa.callbacks USING btree (job_id);
CREATE INDEX callbacks_resolved_at_idx ON awa.callbacks USING btree (resolved_at) WHERE (resolved_at IS NOT NULL);
CREATE INDEX celery_cancellations_due_at_idx ON awa.celery_cancellations USING btree (due_at);
CREATE INDEX celery_chords_error_job_id_idx ON awa.celery_chords USING btree (error_job_id) WHERE (error_job_id IS NOT NULL);
CREATE INDEX celery_jobs_check_at_idx ON awa.celery_jobs USING btree (check_at);
CREATE INDEX celery_jobs_task_id_idx ON awa.celery_jobs USING btree (task_id);
CREATE INDEX celery_parts_job_id_idx ON awa.celery_parts USING btree (job_id);
CREATE INDEX celery_results_expires_at_idx ON awa.celery_results USING btree (expires_at);
CREATE INDEX celery_results_job_id_idx ON awa.celery_results USING btree (job_id);
CREATE INDEX crashes_by_time ON awa.crashes USING btree (at);
CREATE INDEX cron_jobs_declared ON awa.cron_jobs USING btree (next_fire_at) WHERE (app <> ''::text);
CREATE INDEX cron_jobs_due ON awa.cron_jobs USING btree (due_at) WHERE ((paused_at IS NULL) AND (retired_at IS NULL));
CREATE INDEX cron_jobs_latest ON awa.cron_jobs USING btree (GREATEST(last_tick_at, declared_at));
CREATE INDEX cron_jobs_paused ON awa.cron_jobs USING btree (paused_at) WHERE (paused_at IS NOT NULL);
CREATE INDEX cron_jobs_stopped ON awa.cron_jobs USING btree (name) WHERE (last_error IS NOT NULL);
CREATE INDEX cron_jobs_targets ON awa.cron_jobs USING btree (((options ->> 'kind'::text)), COALESCE((options ->> 'queue'::text), 'default'::text)) WHERE ((app = ''::text) AND (paused_at IS NULL) AND (next_fire_at IS NOT NULL));
CREATE INDEX cron_ticks_check_at_idx ON awa.cron_ticks USING btree (check_at) WHERE (check_at IS NOT NULL);
CREATE INDEX cron_ticks_name_tick_idx ON awa.cron_ticks USING btree (name, tick) WHERE (state = 'queued'::text);
CREATE INDEX deferred_jobs_by_state ON awa.deferred_jobs USING btree (state, queue, kind, held_by) WHERE (NULLIF(state, 'scheduled'::text) IS NOT NULL);
CREATE INDEX deferred_jobs_failing ON awa.deferred_jobs USING btree (kind, ((errors IS NOT NULL)), attempt) WHERE (attempt >= 3);
CREATE INDEX deferred_jobs_held ON awa.deferred_jobs USING btree (held_by, queue, priority, run_at, job_id) WHERE (held_by IS NOT NULL);
CREATE INDEX deferred_jobs_held_by_value ON awa.deferred_jobs USING btree (NULLIF(held_by, '00000000-0000-0000-0000-000000000000'::uuid), held_key, queue, priority, run_at, job_id) WHERE (held_key IS NOT NULL);
CREATE INDEX deferred_jobs_in_line ON awa.deferred_jobs USING btree (concurrency_key, has_turn, (
CASE
    WHEN (jsonb_typeof((metadata #> '{_awa_turn,position}'::text[])) = 'number'::text) THEN ((metadata #> '{_awa_turn,position}'::text[]))::numeric
    ELSE (job_id)::numeric
END)) WHERE ((concurrency_key IS NOT NULL) AND (metadata ? '_awa_sequential'::text) AND ((NOT ((parent_step IS NOT NULL) AND (run_at >= '9000-01-01 00:00:00+00'::timestamp with time zone) AND (run_at < '9995-01-01 00:00:00+00'::timestamp with time zone))) OR (attempt > 0) OR (metadata ? '_awa_turn'::text)));
CREATE INDEX deferred_jobs_parked ON awa.deferred_jobs USING btree (concurrency_key, priority, job_id) WHERE ((state = 'available'::text) AND (held_by IS NULL));
CREATE INDEX deferred_jobs_queue_job_id_idx ON awa.deferred_jobs USING btree (queue, job_id);
CREATE INDEX deferred_jobs_queue_job_id_idx1 ON awa.deferred_jobs USING btree (queue, job_id) WHERE (state = 'available'::text);
CREATE INDEX deferred_jobs_queue_kind_job_id_idx ON awa.deferred_jobs USING btree (queue, kind, job_id) WHERE (unknown_until = run_at);
CREATE INDEX deferred_jobs_run_at_job_id_idx ON awa.deferred_jobs USING btree (run_at, job_id) WHERE (state = ANY (ARRAY['scheduled'::text, 'retryable'::text]));
CREATE INDEX deferred_jobs_sequential ON awa.deferred_jobs USING btree (concurrency_key, has_turn, job_id) WHERE ((concurrency_key IS NOT NULL) AND (metadata ? '_awa_sequential'::text));
CREATE INDEX deferred_jobs_with_turn ON awa.deferred_jobs USING btree (job_id) WHERE has_turn;
CREATE INDEX dlq_entries_by_time ON awa.dlq_entries USING btree (dlq_at);
CREATE INDEX dlq_entries_kind_fingerprint_idx ON awa.dlq_entries USING btree (kind, fingerprint);
CREATE INDEX dlq_entries_queue_dlq_at_idx ON awa.dlq_entries USING btree (queue, dlq_at);
CREATE INDEX event_notices_operation_id_idx ON awa.event_notices USING btree (operation_id);
CREATE INDEX events_at_id_idx ON awa.events USING btree (at, id);
CREATE INDEX events_by_action ON awa.events USING btree (action, at) WHERE (NOT starts_with(action, 'job.'::text));
CREATE INDEX events_of_values ON awa.events USING btree (subject, id) WHERE (details ? 'value'::text);
CREATE INDEX events_without_jobs ON awa.events USING btree (at, id) WHERE (NOT starts_with(action, 'job.'::text));
CREATE INDEX finished_jobs_by_queue ON awa.finished_jobs USING btree (queue, job_id) WHERE (queue IS NOT NULL);
CREATE INDEX finished_jobs_cancelled_keys ON awa.finished_jobs USING btree (substr(unique_key, 3, 32), (
CASE (get_byte(unique_key, 1) & 1)
    WHEN 1 THEN queue
    ELSE ''::text
END), finalized_at) WHERE ((state = 'cancelled'::text) AND (unique_key IS NOT NULL));
CREATE INDEX finished_jobs_completed ON awa.finished_jobs USING btree (kept_until, finalized_at) WHERE (state = 'completed'::text);
CREATE INDEX finished_jobs_expiring ON awa.finished_jobs USING btree (finalized_at) WHERE ((state <> 'completed'::text) AND (kept_as_letter IS NULL));
CREATE INDEX finished_jobs_failed_at ON awa.finished_jobs USING btree (finalized_at) WHERE (state = 'failed'::text);
CREATE INDEX finished_jobs_failed_children ON awa.finished_jobs USING btree (parent_step, job_id) WHERE ((parent_step IS NOT NULL) AND (state <> 'completed'::text));
CREATE INDEX finished_jobs_finalized_at_idx ON awa.finished_jobs USING btree (finalized_at);
CREATE INDEX finished_jobs_halting ON awa.finished_jobs USING btree (concurrency_key, job_id) WHERE ((concurrency_key IS NOT NULL) AND (state = 'failed'::text) AND ((metadata -> '_awa_sequential'::text) = 'true'::jsonb));
CREATE INDEX finished_jobs_lost_follow_ups ON awa.finished_jobs USING btree (finalized_at) WHERE ((state = 'failed'::text) AND (errors @> '[{"lost_follow_ups": true}]'::jsonb));
CREATE INDEX finished_jobs_queue_idx ON awa.finished_jobs USING btree (queue) WHERE (state = 'failed'::text);
CREATE INDEX http_sessions_expires_at_idx ON awa.http_sessions USING btree (expires_at);
CREATE INDEX job_changes_at_idx ON awa.job_changes USING btree (at);
CREATE INDEX kept_unique_keys_kept_until_idx ON awa.kept_unique_keys USING btree (kept_until);
CREATE INDEX lane_kinds_by_lane ON awa.lane_kinds USING btree (lane_id);
CREATE INDEX last_attempts_by_job ON awa.last_attempts USING btree (job_id);
CREATE INDEX limited_claims_lane_id_claimed_at_idx ON awa.limited_claims USING btree (lane_id, claimed_at);
CREATE INDEX older_debounced_jobs_key_idx ON awa.older_debounced_jobs USING btree (key);
CREATE INDEX overtaken_operations_by_overtaken ON awa.overtaken_operations USING btree (overtaken_id);
CREATE INDEX owed_follow_ups_kind_id_idx ON awa.owed_follow_ups USING btree (kind, id);
CREATE INDEX owed_follow_ups_owed_at_idx ON awa.owed_follow_ups USING btree (owed_at);
CREATE INDEX past_places_job_id_lane_seq_idx ON awa.past_places USING btree (job_id, lane_seq);
CREATE INDEX past_places_left_at_idx ON awa.past_places USING brin (left_at) WITH (pages_per_range='16', autosummarize='on');
CREATE INDEX past_runtimes_ended_at_idx ON awa.past_runtimes USING btree (ended_at);
CREATE INDEX past_runtimes_release_idx ON awa.past_runtimes USING btree (release) WHERE (release IS NOT NULL);
CREATE INDEX purged_operations_first_operation_idx ON awa.purged_operations USING btree (first_operation) WHERE (first_operation IS NOT NULL);
CREATE INDEX purged_operations_purged_at_idx ON awa.purged_operations USING btree (purged_at);
CREATE INDEX ready_entries_completed ON awa.ready_entries USING btree (closed_at) WHERE (closed_at IS NOT NULL);
CREATE INDEX ready_entries_failing ON awa.ready_entries USING btree (((lane_id + 0)), ((lane_seq + 0))) WHERE ((attempt >= 3) AND (claim_id IS NULL));
CREATE INDEX ready_entries_job_id_idx ON awa.ready_entries USING btree (job_id);
CREATE INDEX ready_entries_lane_id_txid_lane_seq_idx ON awa.ready_entries USING btree (lane_id, txid, lane_seq) WHERE (txid IS NOT NULL);
CREATE INDEX ready_entries_running ON awa.ready_entries USING btree (runtime_id) WHERE ((claim_id IS NOT NULL) AND (closed_at IS NULL));
CREATE INDEX ready_entries_waiting ON awa.ready_entries USING btree (lane_id, lane_seq) WHERE (claim_id IS NULL);
CREATE INDEX releases_release_idx ON awa.releases USING btree (release) WHERE (paused_at IS NOT NULL);
CREATE INDEX reselected_jobs_by_operation ON awa.reselected_jobs USING btree (operation_id);
CREATE INDEX reselected_jobs_by_step ON awa.reselected_jobs USING btree (last_step, ((job_id + 0)));
CREATE INDEX rule_events_by_time ON awa.rule_events USING btree (at);
CREATE INDEX rule_events_rule_id_id_idx ON awa.rule_events USING btree (rule_id, id);
CREATE INDEX rule_failures_at_idx ON awa.rule_failures USING btree (at);
CREATE INDEX rule_failures_job_id_idx ON awa.rule_failures USING btree (job_id);
CREATE INDEX rule_failures_rule_id_value_key_at_idx ON awa.rule_failures USING btree (rule_id, value_key, at);
CREATE INDEX rule_jobs_job_id_idx ON awa.rule_jobs USING btree (job_id);
CREATE INDEX rule_jobs_unevaluated ON awa.rule_jobs USING btree (rule_id, at) WHERE (problem = 'unevaluated'::text);
CREATE INDEX rule_starts_by_value ON awa.rule_starts USING btree (rule_id, value_key, at, total);
CREATE INDEX rule_tallies_rule_id_is_merged_at_idx ON awa.rule_tallies USING btree (rule_id, is_merged, at);
CREATE INDEX rules_by_term_hash ON awa.rules USING gin (term_hashes) WITH (fastupdate=off) WHERE (term_hashes IS NOT NULL);
CREATE INDEX rules_by_term_name ON awa.rules USING btree (term_name) WHERE (term_name IS NOT NULL);
CREATE INDEX rules_created_at_id_idx ON awa.rules USING btree (created_at, id) WHERE (ended_at IS NULL);
CREATE INDEX rules_created_at_id_idx1 ON awa.rules USING btree (created_at DESC, id DESC);
CREATE INDEX rules_ended_at_idx ON awa.rules USING btree (ended_at) WHERE (ended_at IS NOT NULL);
CREATE INDEX rules_except_holds ON awa.rules USING btree (created_at) WHERE (action <> 'hold'::text);
CREATE INDEX rules_standing ON awa.rules USING btree (id) WHERE ((ended_at IS NULL) AND (guards_up_to IS NULL));
CREATE INDEX rules_unclosed ON awa.rules USING btree (ended_at) WHERE ((ended_at IS NOT NULL) AND (closed_at IS NULL));
CREATE INDEX rules_without_term ON awa.rules USING btree (id) WHERE ((term_name IS NULL) AND (ended_at IS NULL));
CREATE INDEX runtimes_by_release ON awa.runtimes USING btree (release) WHERE (release IS NOT NULL);
CREATE INDEX runtimes_ended ON awa.runtimes USING btree (ended_at) WHERE (ended_at IS NOT NULL);
CREATE INDEX runtimes_unsettled ON awa.runtimes USING btree (id) WHERE ((state = 'alive'::text) OR (NOT settled));
CREATE INDEX task_renames_renamed_at_idx ON awa.task_renames USING btree (renamed_at);
CREATE INDEX workflow_chores_due_at_idx ON awa.workflow_chores USING btree (due_at);
CREATE INDEX workflow_chores_workflow_id_step_id_idx ON awa.workflow_chores USING btree (workflow_id, step_id);
CREATE INDEX workflow_inbox_added_at_idx ON awa.workflow_inbox USING btree (added_at) WHERE unread;
CREATE INDEX workflow_inbox_workflow_id_step_id_idx ON awa.workflow_inbox USING btree (workflow_id, step_id);
CREATE INDEX workflow_places_workflow_id_step_id_idx ON awa.workflow_places USING btree (workflow_id, step_id);
CREATE INDEX workflow_signal_gates_workflow_id_idx ON awa.workflow_signal_gates USING btree (workflow_id);
CREATE INDEX workflow_steps_rejections ON awa.workflow_steps USING btree (id) WHERE (type = 'rejected'::text);
CREATE INDEX workflow_values_job_id_idx ON awa.workflow_values USING btree (job_id);
CREATE INDEX workflow_values_step_id_idx ON awa.workflow_values USING btree (step_id) WHERE (error IS NOT NULL);
ALTER INDEX awa.job_results_pkey ATTACH PARTITION awa.job_results_kept_pkey;
CREATE TRIGGER add_to_timeline AFTER INSERT ON awa.batch_operations FOR EACH ROW WHEN ((new.state = 'pending'::text)) EXECUTE FUNCTION awa.add_submission_event();
CREATE TRIGGER announce_changed_rate AFTER UPDATE OF rate_limit ON awa.queue_meta FOR EACH ROW WHEN ((new.rate_limit IS DISTINCT FROM old.rate_limit)) EXECUTE FUNCTION awa.announce_control('changed_rate', 'queue');
CREATE TRIGGER announce_finished AFTER INSERT ON awa.finished_jobs REFERENCING NEW TABLE AS ended FOR EACH STATEMENT EXECUTE FUNCTION awa.announce_finished();
CREATE TRIGGER announce_first_rate AFTER INSERT ON awa.queue_meta FOR EACH ROW WHEN ((new.rate_limit IS NOT NULL)) EXECUTE FUNCTION awa.announce_control('changed_rate', 'queue');
CREATE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused ON awa.queue_meta FOR EACH ROW WHEN (new.paused) EXECUTE FUNCTION awa.announce_control('paused_queue', 'queue');
CREATE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused_at ON awa.releases FOR EACH ROW WHEN ((new.paused_at IS NOT NULL)) EXECUTE FUNCTION awa.announce_control('paused_release', 'release');
CREATE TRIGGER append_only BEFORE UPDATE OR TRUNCATE ON awa.batch_operation_events FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE DELETE OR UPDATE OF held_at, held_by, held_login, reason OR TRUNCATE ON awa.batch_operation_holds FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE UPDATE OF id, op_kind, filter, spec, submitted_by, submitted_at, reason, max_jobs, not_before, undo_of, hold_jobs, hold_is_default, continues, first_operation OR TRUNCATE ON awa.batch_operations FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE UPDATE OR TRUNCATE ON awa.events FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE DELETE OR UPDATE OF operation_id, max_jobs OR TRUNCATE ON awa.fleet_operations FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE UPDATE OR TRUNCATE ON awa.job_changes FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE UPDATE OR TRUNCATE ON awa.rule_events FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER append_only BEFORE UPDATE OF id, action, queues, reason, created_by, created_at ON awa.rules FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER apply_policy BEFORE INSERT ON awa.batch_operations FOR EACH ROW EXECUTE FUNCTION awa.apply_policy();
CREATE TRIGGER begin_hold AFTER INSERT ON awa.batch_operations FOR EACH ROW WHEN (new.hold_jobs) EXECUTE FUNCTION awa.guard_operation();
CREATE TRIGGER begin_unmarked BEFORE INSERT ON awa.batch_operations FOR EACH ROW WHEN ((new.to_erase AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER begin_unmarked BEFORE INSERT ON awa.rules FOR EACH ROW WHEN ((new.to_erase AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER check_rule BEFORE INSERT OR UPDATE OF spec, filter, expires_at ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.check_rule();
CREATE TRIGGER choose_term BEFORE INSERT OR UPDATE OF filter, job_ids, ended_at ON awa.rules FOR EACH ROW WHEN ((new.guards_up_to IS NOT NULL)) EXECUTE FUNCTION awa.choose_term();
CREATE TRIGGER declared_filter BEFORE UPDATE OF filter ON awa.rules FOR EACH ROW WHEN ((NOT awa.may_follow_filter(new.*))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER end_hold AFTER UPDATE OF state ON awa.batch_operations FOR EACH ROW WHEN ((new.hold_jobs AND (new.state = ANY (ARRAY['cancelling'::text, 'completed'::text, 'cancelled'::text, 'failed'::text])))) EXECUTE FUNCTION awa.guard_operation();
CREATE TRIGGER end_once BEFORE UPDATE OF state, started_at, finalized_at, retention_until, total_matched, processed, skipped, errored ON awa.batch_operations FOR EACH ROW WHEN (((old.finalized_at IS NOT NULL) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER end_once BEFORE UPDATE OF spec, expires_at, ended_at, ended_by ON awa.rules FOR EACH ROW WHEN ((old.ended_at IS NOT NULL)) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER enforce_approval BEFORE UPDATE ON awa.batch_operations FOR EACH ROW WHEN ((new.approval IS NOT NULL)) EXECUTE FUNCTION awa.enforce_approval();
CREATE TRIGGER erase_findings AFTER UPDATE OF state ON awa.batch_operations FOR EACH ROW WHEN (((new.op_kind = 'erase'::text) AND (new.finalized_at IS NOT NULL) AND (new.processed > 0))) EXECUTE FUNCTION awa.erase_findings();
CREATE TRIGGER erase_list AFTER UPDATE OF state, to_erase ON awa.batch_operations FOR EACH ROW WHEN (((new.finalized_at IS NOT NULL) AND ((old.filter -> 'args_in'::text) <> (new.filter -> 'args_in'::text)))) EXECUTE FUNCTION awa.release_list();
CREATE TRIGGER erase_values BEFORE UPDATE OF state, to_erase ON awa.batch_operations FOR EACH ROW WHEN (((new.finalized_at IS NOT NULL) AND (new.to_erase OR (new.op_kind = 'erase'::text)))) EXECUTE FUNCTION awa.erase_own_values();
CREATE TRIGGER erase_values BEFORE UPDATE OF ended_at, to_erase ON awa.rules FOR EACH ROW WHEN ((new.ended_at IS NOT NULL)) EXECUTE FUNCTION awa.erase_own_values();
CREATE TRIGGER explain_older_leader BEFORE UPDATE OF state ON awa.batch_operations FOR EACH ROW WHEN (((new.state = 'failed'::text) AND (new.last_error !~~ '%finish the upgrade%'::text) AND (new.runner_instance IS DISTINCT FROM old.runner_instance))) EXECUTE FUNCTION awa.explain_older_leader();
CREATE TRIGGER forget_hold BEFORE UPDATE OF state, queue, priority, tags, args, run_at ON awa.deferred_jobs FOR EACH ROW WHEN ((old.held_by IS NOT NULL)) EXECUTE FUNCTION awa.forget_hold();
CREATE TRIGGER keep BEFORE DELETE ON awa.batch_operation_events FOR EACH ROW WHEN (((old.at >= awa.audit_horizon()) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER keep BEFORE DELETE ON awa.events FOR EACH ROW WHEN (((old.at >= awa.audit_horizon()) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER keep BEFORE DELETE ON awa.job_changes FOR EACH ROW WHEN (((old.at >= awa.audit_horizon()) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER keep BEFORE DELETE ON awa.rule_events FOR EACH ROW WHEN (((old.at >= awa.audit_horizon()) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER keep_order AFTER INSERT OR DELETE OR UPDATE OF enqueue_shards ON awa.queue_meta FOR EACH ROW EXECUTE FUNCTION awa.keep_order();
CREATE TRIGGER keep_past AFTER DELETE ON awa.runtimes FOR EACH ROW WHEN (((old.ended_at IS NOT NULL) AND ('worker'::text = ANY (old.roles)))) EXECUTE FUNCTION awa.keep_past_runtime();
CREATE TRIGGER mark_as_owner BEFORE UPDATE OF to_erase ON awa.batch_operations FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER mark_as_owner BEFORE UPDATE OF to_erase ON awa.rules FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER note_approval AFTER UPDATE ON awa.batch_operations FOR EACH ROW WHEN (((new.approval ->> 'state'::text) IS DISTINCT FROM (old.approval ->> 'state'::text))) EXECUTE FUNCTION awa.note_approval();
CREATE TRIGGER note_celery_cancelled AFTER INSERT ON awa.finished_jobs FOR EACH ROW WHEN (((new.state = 'cancelled'::text) AND (new.metadata ? 'celery'::text))) EXECUTE FUNCTION awa.note_celery_cancellation();
CREATE TRIGGER note_celery_restored AFTER DELETE ON awa.finished_jobs FOR EACH ROW WHEN (((old.state = 'cancelled'::text) AND (old.metadata ? 'celery'::text))) EXECUTE FUNCTION awa.note_celery_cancellation();
CREATE TRIGGER note_deleted AFTER DELETE ON awa.batch_operation_blocks REFERENCING OLD TABLE AS deleted FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.note_deleted_items();
CREATE TRIGGER note_paces AFTER INSERT ON awa.activity REFERENCING NEW TABLE AS noted FOR EACH STATEMENT EXECUTE FUNCTION awa.note_paces();
CREATE TRIGGER note_request AFTER INSERT ON awa.batch_operations FOR EACH ROW WHEN (((new.approval ->> 'state'::text) = 'requested'::text)) EXECUTE FUNCTION awa.note_approval();
CREATE TRIGGER note_rule AFTER INSERT OR UPDATE OF spec, expires_at, ended_at ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.note_rule();
CREATE TRIGGER note_state AFTER INSERT OR UPDATE OF state ON awa.batch_operations FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.note_state();
CREATE TRIGGER only_of_operations BEFORE UPDATE OF begins_at, guards_up_to, job_ids ON awa.rules FOR EACH ROW WHEN (((old.guards_up_to IS NULL) OR (new.guards_up_to IS NULL))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER owner_only BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE ON awa.approval_policies FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER owner_only BEFORE INSERT ON awa.batch_operation_events FOR EACH ROW WHEN (((new.action = ANY (ARRAY['approval_requested'::text, 'approved'::text, 'rejected'::text, 'approval_expired'::text])) AND (NOT awa.is_owner()))) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER owner_only BEFORE UPDATE OF approval ON awa.batch_operations FOR EACH STATEMENT WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER purge_events AFTER DELETE ON awa.batch_operations FOR EACH ROW EXECUTE FUNCTION awa.purge_events();
CREATE TRIGGER refuse_added AFTER INSERT ON awa.list_values REFERENCING NEW TABLE AS written FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_changed_list();
CREATE TRIGGER refuse_changed AFTER UPDATE ON awa.list_values REFERENCING NEW TABLE AS written FOR EACH STATEMENT EXECUTE FUNCTION awa.refuse_changed_list();
CREATE TRIGGER refuse_unapproved BEFORE INSERT OR UPDATE OF spec, expires_at ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.refuse_unapproved_rule();
CREATE TRIGGER release_erased_list AFTER UPDATE OF filter ON awa.batch_operations FOR EACH ROW WHEN (((old.filter -> 'args_in'::text) IS DISTINCT FROM (new.filter -> 'args_in'::text))) EXECUTE FUNCTION awa.release_list();
CREATE TRIGGER release_list AFTER DELETE ON awa.batch_operations FOR EACH ROW WHEN ((old.filter ?| '{args_in,ids_in,ids}'::text[])) EXECUTE FUNCTION awa.release_list();
CREATE TRIGGER release_once BEFORE UPDATE ON awa.batch_operation_holds FOR EACH ROW WHEN ((old.released_at IS NOT NULL)) EXECUTE FUNCTION awa.refuse_change();
CREATE TRIGGER remember_purged AFTER DELETE ON awa.batch_operations FOR EACH ROW EXECUTE FUNCTION awa.remember_purged();
CREATE TRIGGER report_failed_children AFTER INSERT ON awa.finished_jobs REFERENCING NEW TABLE AS ended FOR EACH STATEMENT EXECUTE FUNCTION awa.report_failed_children();
CREATE TRIGGER report_waiting AFTER INSERT OR UPDATE OF state ON awa.deferred_jobs FOR EACH ROW WHEN (((new.state = 'scheduled'::text) AND ((new.metadata -> '_awa_awaits'::text) ?| '{steps,signals,gather}'::text[]))) EXECUTE FUNCTION awa.report_waiting();
CREATE TRIGGER restart_records BEFORE UPDATE OF cron_expr, timezone, start_at, end_at ON awa.cron_jobs FOR EACH ROW WHEN (((((old.cron_expr IS DISTINCT FROM new.cron_expr) OR (old.timezone IS DISTINCT FROM new.timezone)) OR (old.start_at IS DISTINCT FROM new.start_at)) OR ((old.next_fire_at IS NULL) AND (old.end_at < COALESCE(new.end_at, 'infinity'::timestamp with time zone)) AND (old.end_at < clock_timestamp())))) EXECUTE FUNCTION awa.restart_tick_records();
CREATE TRIGGER roll_up_activity AFTER INSERT ON awa.activity FOR EACH ROW EXECUTE FUNCTION awa.roll_up_activity();
CREATE TRIGGER stamp BEFORE INSERT ON awa.batch_operation_events FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.stamp_entry();
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON awa.batch_operation_holds FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.stamp_hold();
CREATE TRIGGER stamp BEFORE INSERT ON awa.events FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.stamp_entry();
CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON awa.http_sessions FOR EACH ROW EXECUTE FUNCTION awa.stamp_session();
CREATE TRIGGER stamp BEFORE INSERT ON awa.job_changes FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.stamp_entry();
CREATE TRIGGER stamp BEFORE INSERT ON awa.rule_events FOR EACH ROW WHEN ((NOT awa.is_owner())) EXECUTE FUNCTION awa.stamp_entry();
CREATE TRIGGER take_list BEFORE INSERT ON awa.batch_operations FOR EACH ROW WHEN ((new.filter ?| '{args_in,ids_in,ids}'::text[])) EXECUTE FUNCTION awa.take_list();
CREATE TRIGGER time_hold AFTER UPDATE OF state, approval ON awa.batch_operations FOR EACH ROW WHEN ((new.hold_jobs AND new.hold_is_default AND (new.state = ANY (ARRAY['pending'::text, 'paused'::text])))) EXECUTE FUNCTION awa.guard_operation();
CREATE TRIGGER timeline AFTER INSERT ON awa.approval_policies FOR EACH ROW EXECUTE FUNCTION awa.add_policy_event();
CREATE TRIGGER timeline AFTER INSERT ON awa.batch_operation_events FOR EACH ROW EXECUTE FUNCTION awa.add_operation_event();
CREATE TRIGGER timeline AFTER INSERT OR UPDATE OF released_at ON awa.batch_operation_holds FOR EACH ROW EXECUTE FUNCTION awa.add_hold_event();
CREATE TRIGGER timeline AFTER INSERT OR UPDATE OF cron_expr, timezone, args, options, paused_at, retired_at ON awa.cron_jobs FOR EACH ROW WHEN ((current_setting('awa.many_schedules'::text, true) IS DISTINCT FROM 'on'::text)) EXECUTE FUNCTION awa.add_schedule_events();
CREATE TRIGGER timeline AFTER INSERT ON awa.job_changes FOR EACH ROW EXECUTE FUNCTION awa.add_job_event();
CREATE TRIGGER timeline AFTER INSERT OR DELETE OR UPDATE ON awa.queue_meta FOR EACH ROW EXECUTE FUNCTION awa.add_queue_events();
CREATE TRIGGER timeline AFTER INSERT OR DELETE OR UPDATE OF paused_at ON awa.releases FOR EACH ROW EXECUTE FUNCTION awa.add_release_event();
CREATE TRIGGER timeline AFTER INSERT ON awa.rule_events FOR EACH ROW EXECUTE FUNCTION awa.add_rule_event();
CREATE TRIGGER timeline AFTER INSERT OR DELETE OR UPDATE OF state, is_beside_flood ON awa.rule_values FOR EACH ROW EXECUTE FUNCTION awa.add_value_event();
CREATE TRIGGER timeline AFTER UPDATE OF state ON awa.runtimes FOR EACH ROW WHEN (((old.state = 'alive'::text) AND (new.state = 'dead'::text))) EXECUTE FUNCTION awa.add_crash_event();
CREATE TRIGGER wake_leader AFTER UPDATE OF released_at ON awa.batch_operation_holds FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF state, priority, not_before ON awa.batch_operations FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF expires_at ON awa.callbacks FOR EACH ROW WHEN ((new.expires_at < (clock_timestamp() + '00:01:00'::interval))) EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF next_fire_at, paused_at, retired_at ON awa.cron_jobs FOR EACH ROW WHEN ((new.next_fire_at < (clock_timestamp() + '00:01:00'::interval))) EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF state, run_at ON awa.deferred_jobs FOR EACH ROW WHEN (((new.state <> 'waiting_external'::text) AND (new.run_at < (clock_timestamp() + '00:01:00'::interval)))) EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT OR UPDATE OF ended_at, spec ON awa.rules FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER UPDATE OF state ON awa.runtimes FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT ON awa.workflow_chores FOR EACH ROW EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_leader AFTER INSERT ON awa.workflow_inbox FOR EACH ROW WHEN (new.unread) EXECUTE FUNCTION awa.wake_leader();
CREATE TRIGGER wake_runner AFTER INSERT OR UPDATE OF state, priority ON awa.batch_operations FOR EACH ROW EXECUTE FUNCTION awa.wake_runner();
ALTER TABLE ONLY awa.announced_skips
    ADD CONSTRAINT announced_skips_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.batch_operation_blocks
    ADD CONSTRAINT batch_operation_blocks_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.batch_operation_totals
    ADD CONSTRAINT batch_operation_totals_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.confirmed_jobs
    ADD CONSTRAINT confirmed_jobs_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.cron_ticks
    ADD CONSTRAINT cron_ticks_name_fkey FOREIGN KEY (name) REFERENCES awa.cron_jobs(name) ON DELETE CASCADE;
ALTER TABLE ONLY awa.descendant_searches
    ADD CONSTRAINT descendant_searches_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.dlq_entries
    ADD CONSTRAINT dlq_entries_job_id_fkey FOREIGN KEY (job_id) REFERENCES awa.finished_jobs(job_id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.erased_tasks
    ADD CONSTRAINT erased_tasks_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.event_notices
    ADD CONSTRAINT event_notices_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.fleet_operations
    ADD CONSTRAINT fleet_operations_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.handler_stacks
    ADD CONSTRAINT handler_stacks_runtime_id_fkey FOREIGN KEY (runtime_id) REFERENCES awa.runtimes(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.metered_operations
    ADD CONSTRAINT metered_operations_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.operation_notices
    ADD CONSTRAINT operation_notices_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.overtaken_operations
    ADD CONSTRAINT overtaken_operations_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.reselected_jobs
    ADD CONSTRAINT reselected_jobs_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.rule_totals
    ADD CONSTRAINT rule_totals_rule_id_fkey FOREIGN KEY (rule_id) REFERENCES awa.rules(id) ON DELETE CASCADE;
ALTER TABLE ONLY awa.unchecked_jobs
    ADD CONSTRAINT unchecked_jobs_operation_id_fkey FOREIGN KEY (operation_id) REFERENCES awa.batch_operations(id) ON DELETE CASCADE;
