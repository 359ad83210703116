SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.acemq_idempotency (
    message_id character varying(255) NOT NULL,
    state character varying(16) NOT NULL,
    claimed_by character varying(64),
    recorded_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE public.acemq_outbox (
    id character varying(64) NOT NULL,
    exchange_name character varying(255) NOT NULL,
    routing_key character varying(255) NOT NULL,
    body text NOT NULL,
    body_encoding character varying(16) NOT NULL,
    content_type character varying(255) NOT NULL,
    headers text NOT NULL,
    created_at timestamp with time zone NOT NULL,
    published_at timestamp with time zone,
    attempts integer DEFAULT 0 NOT NULL,
    last_error character varying(1000),
    locked_by character varying(64),
    locked_until timestamp with time zone
)
WITH (fillfactor='50');
CREATE TABLE public.acemq_saga (
    instance character varying(255) NOT NULL,
    saga character varying(100) NOT NULL,
    steps character varying(64) NOT NULL,
    status character varying(16) NOT NULL,
    state text NOT NULL,
    version bigint NOT NULL,
    claims bigint NOT NULL,
    locked_by character varying(64),
    due_at timestamp with time zone,
    deadline_at timestamp with time zone,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL
);
CREATE TABLE public.acemq_schema_registry (
    id integer NOT NULL,
    fingerprint character varying(64) NOT NULL,
    format character varying(32) NOT NULL,
    subject character varying(255) NOT NULL,
    definition text NOT NULL,
    registered_at timestamp with time zone NOT NULL
);
CREATE TABLE public.acemq_schema_registry_seq (
    only_row integer NOT NULL,
    last_id integer NOT NULL
);
CREATE TABLE public.acemq_stream_checkpoint (
    stream_name character varying(255) NOT NULL,
    reader_name character varying(255) NOT NULL,
    last_offset bigint NOT NULL,
    saved_at timestamp with time zone NOT NULL
);
CREATE TABLE public.ordered_outbox (
    id character varying(64) NOT NULL,
    exchange_name character varying(255) NOT NULL,
    routing_key character varying(255) NOT NULL,
    body text NOT NULL,
    body_encoding character varying(16) NOT NULL,
    content_type character varying(255) NOT NULL,
    headers text NOT NULL,
    created_at timestamp with time zone NOT NULL,
    published_at timestamp with time zone,
    attempts integer DEFAULT 0 NOT NULL,
    last_error character varying(1000),
    locked_by character varying(64),
    locked_until timestamp with time zone
)
WITH (fillfactor='50');
CREATE TABLE public.timer_outbox (
    id character varying(64) NOT NULL,
    exchange_name character varying(255) NOT NULL,
    routing_key character varying(255) NOT NULL,
    body text NOT NULL,
    body_encoding character varying(16) NOT NULL,
    content_type character varying(255) NOT NULL,
    headers text NOT NULL,
    created_at timestamp with time zone NOT NULL,
    published_at timestamp with time zone,
    attempts integer DEFAULT 0 NOT NULL,
    last_error character varying(1000),
    locked_by character varying(64),
    locked_until timestamp with time zone
)
WITH (fillfactor='50');
CREATE TABLE public.typed_inbox (
    message_id character varying(255) NOT NULL,
    state character varying(16) NOT NULL,
    claimed_by character varying(64),
    recorded_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
INSERT INTO public.acemq_idempotency VALUES ('orders/handled', 'CONFIRMED', 'type:orders', '2023-12-30 22:24:28.722722+00', '2073-12-17 22:24:28.722722+00');
INSERT INTO public.acemq_idempotency VALUES ('abandoned', 'CLAIMED', 'vm:30179:98741a/e560f9ec993845c783b7', '2023-12-30 22:24:28.747817+00', '2023-12-30 22:29:28.747818+00');
INSERT INTO public.acemq_outbox VALUES ('published', '', 'orders', '{"id":"published","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068887,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:28.894255+00', '2023-12-30 22:24:28.915186+00', 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('claimed', '', 'orders', '{"id":"claimed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068915,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:28.918553+00', NULL, 0, NULL, 'vm:30179:d7005f/ffcfec1373ce4e9f82c6', '2023-12-30 23:24:28.926127+00');
INSERT INTO public.acemq_outbox VALUES ('stuck', '', 'orders', '{"id":"stuck","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068926,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:28.931909+00', NULL, 10, 'unroutable', NULL, '2023-12-30 22:24:28.9865+00');
INSERT INTO public.acemq_outbox VALUES ('failed', '', 'orders', '{"id":"failed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068986,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:28.991148+00', NULL, 1, 'unroutable', NULL, '2023-12-30 23:24:28.993611+00');
INSERT INTO public.acemq_outbox VALUES ('waiting', '', 'orders', '{"id":"waiting","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068993,"x-acemq-id":"waiting","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:28.996812+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('encrypted', '', 'secret', 'rgEHZml4dHVyZduVne1FJK4z1LvSmTMgoImfq5zUcnWcT9Oq6m9xx5uD3myMBnfLeBkBwhk98oMbPU5gQCS19KXEQmDy+KCwvDxlbbNQBJQl/fc2Lwjsv37g/kWiblYlLEnFRfvKOj0vQvfxhIEq1Njn', 'base64', 'application/vnd.acemq.encrypted', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975068997,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:29.003468+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('avro', '', 'avro', 'AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975069006,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:29.010702+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('640fe15d-9775-4c36-9d3f-394e0b5cee42', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/completed","x-acemq-first-seen":1703975069306,"x-acemq-id":"640fe15d-9775-4c36-9d3f-394e0b5cee42","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-30 22:24:29.312909+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('68c35b65-f53d-46e0-b00d-86174d7fc2a3', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/waiting","x-acemq-first-seen":1703975069413,"x-acemq-id":"68c35b65-f53d-46e0-b00d-86174d7fc2a3","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-30 22:24:29.415841+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_saga VALUES ('charge/doubtful', 'charge', '7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735', 'RUNNING', '{"input":"100","steps":[{"name":"card","stage":"pending","action":{"begun":1,"failed":1,"in_doubt":true,"reason":"504","first_at":1703975069216731,"ended_at":1703975069216776}}]}', 3, 0, NULL, '2023-12-30 23:24:29.222483+00', NULL, '2023-12-30 22:24:29.213133+00', '2023-12-30 22:24:29.222483+00');
INSERT INTO public.acemq_saga VALUES ('charge/stranded', 'charge', '7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735', 'RUNNING', '{"stranded":"the stored value does not match the input type of step \"card\": cannot read the body as JSON: invalid type: integer, expected a boolean at line 1 column 3","input":"100","steps":[{"name":"card","stage":"pending"}]}', 3, 0, NULL, '2023-12-30 22:24:30.288234+00', NULL, '2023-12-30 22:24:29.251605+00', '2023-12-30 22:24:29.288234+00');
INSERT INTO public.acemq_saga VALUES ('trip/completed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPLETED', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703975069303727,"ended_at":1703975069303773}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703975069303774,"ended_at":1703975069304831}},{"name":"room","stage":"done","made":"101","action":{"begun":1,"first_at":1703975069304832,"ended_at":1703975069328139}}]}', 6, 0, NULL, NULL, NULL, '2023-12-30 22:24:29.298984+00', '2023-12-30 22:24:29.334158+00');
INSERT INTO public.acemq_saga VALUES ('trip/compensating', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703975069360435,"ended_at":1703975069360481},"undo":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703975069361041,"ended_at":1703975069364671}},{"name":"payment","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"card declined","first_at":1703975069360482,"ended_at":1703975069361041}},{"name":"room","stage":"pending"}],"failed":1}', 5, 0, NULL, '2023-12-30 23:24:29.367118+00', NULL, '2023-12-30 22:24:29.357895+00', '2023-12-30 22:24:29.367118+00');
INSERT INTO public.acemq_saga VALUES ('trip/retrying', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703975069385429,"ended_at":1703975069385475}},{"name":"payment","stage":"pending","action":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703975069385476,"ended_at":1703975069387190}},{"name":"room","stage":"pending"}]}', 4, 0, NULL, '2023-12-30 23:24:29.388447+00', NULL, '2023-12-30 22:24:29.38292+00', '2023-12-30 22:24:29.388447+00');
INSERT INTO public.acemq_saga VALUES ('trip/waiting', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703975069411768,"ended_at":1703975069411813}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703975069411814,"ended_at":1703975069412804}},{"name":"room","stage":"waiting","action":{"begun":1,"first_at":1703975069412804}}]}', 5, 0, NULL, '2073-12-17 22:24:29.415503+00', NULL, '2023-12-30 22:24:29.410452+00', '2023-12-30 22:24:29.415503+00');
INSERT INTO public.acemq_saga VALUES ('trip/crashed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703975069439397,"ended_at":1703975069439441}},{"name":"payment","stage":"pending","action":{"begun":1,"under_way":true,"first_at":1703975069439442}},{"name":"room","stage":"pending"}]}', 3, 0, 'vm:30179:d9fcfc/b8f7b4cab257408babd7', '2023-12-30 22:25:29.440857+00', NULL, '2023-12-30 22:24:29.436375+00', '2023-12-30 22:24:29.440857+00');
INSERT INTO public.acemq_saga VALUES ('trip/new', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"pending"},{"name":"payment","stage":"pending"},{"name":"room","stage":"pending"}]}', 1, 0, 'vm:30179:d9fcfc/0c28601f897a49b89ad1', '2023-12-30 22:24:29.460166+00', NULL, '2023-12-30 22:24:29.460166+00', '2023-12-30 22:24:29.460166+00');
INSERT INTO public.acemq_schema_registry VALUES (1, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2023-12-30 22:24:28.850973+00');
INSERT INTO public.acemq_schema_registry VALUES (2, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2023-12-30 22:24:28.85544+00');
INSERT INTO public.acemq_schema_registry_seq VALUES (1, 2);
INSERT INTO public.acemq_stream_checkpoint VALUES ('events', 'audit', 4999999999, '2023-12-30 22:24:28.770731+00');
INSERT INTO public.ordered_outbox VALUES ('placed', '', 'orders', '{"id":"placed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975069024,"x-acemq-id":"placed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:29.02548+00', NULL, 10, 'unroutable', NULL, '2023-12-30 22:24:29.076381+00');
INSERT INTO public.ordered_outbox VALUES ('paid', '', 'orders', '{"id":"paid","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975069076,"x-acemq-id":"paid","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:29.077196+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('due', '', 'orders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703978669077,"x-acemq-id":"due","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 23:24:29.078584+00', NULL, 0, NULL, NULL, '2023-12-30 23:24:29.078584+00');
INSERT INTO public.ordered_outbox VALUES ('cancelled', '', 'orders', '{"id":"cancelled","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280775069078,"x-acemq-id":"cancelled","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2073-12-17 22:24:29.079568+00', NULL, 0, NULL, NULL, '2073-12-17 22:24:29.079568+00');
INSERT INTO public.ordered_outbox VALUES ('other', '', 'orders', '{"id":"other","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703975069079,"x-acemq-id":"other","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-30 22:24:29.080376+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('hourly@2023-12-30T23:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"hourly@2023-12-30T23:00:00Z","x-acemq-first-seen":1703977200000,"x-acemq-id":"hourly@2023-12-30T23:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2023-12-30 23:00:00+00', NULL, 0, NULL, NULL, '2023-12-30 23:00:00+00');
INSERT INTO public.ordered_outbox VALUES ('rarely@2069-12-07T00:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"rarely@2069-12-07T00:00:00Z","x-acemq-first-seen":3153600000000,"x-acemq-id":"rarely@2069-12-07T00:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2069-12-07 00:00:00+00', NULL, 0, NULL, NULL, '2069-12-07 00:00:00+00');
INSERT INTO public.timer_outbox VALUES ('due.458a4770df2b51b57769.00000000022877430522605426', '', 'reminders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"67bdb6f0-cbd3-43c7-b338-7b6cc6a4f8b2","x-acemq-first-seen":1703978669143,"x-acemq-id":"due.458a4770df2b51b57769.00000000022877430522605426","x-acemq-origin":"shop@vm","x-acemq-timer":"due","x-acemq-type":"reminders","x-acemq-version":1}', '2023-12-30 23:24:29.158206+00', NULL, 0, NULL, NULL, '2023-12-30 23:24:29.158206+00');
INSERT INTO public.timer_outbox VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000018414126346627973', '', 'reminders', '{"id":"Zoë''s \"注文\" 100%","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"2bad36b0-4f3e-4df7-9076-d02aee2edc62","x-acemq-first-seen":3280775069162,"x-acemq-id":"Zo__s______100_.2256b30d41333c819a0c.00000000018414126346627973","x-acemq-origin":"shop@vm","x-acemq-timer":"Zoë''s \"注文\" 100%","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-17 22:24:29.168552+00', NULL, 0, NULL, NULL, '2073-12-17 22:24:29.168552+00');
INSERT INTO public.timer_outbox VALUES ('order-2.3d5e3106cd72ba03fede.00000000017513974534638778', '', 'reminders', '{"id":"order-2","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"3bd19480-e00b-44bf-b72e-278173ecfb1e","x-acemq-first-seen":3280775069169,"x-acemq-id":"order-2.3d5e3106cd72ba03fede.00000000017513974534638778","x-acemq-origin":"shop@vm","x-acemq-timer":"order-2","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-17 22:24:29.178914+00', NULL, 0, NULL, NULL, '2073-12-17 22:24:29.178914+00');
INSERT INTO public.typed_inbox VALUES ('payments/order.paid', 'CONFIRMED', 'type:order.paid', '2023-12-30 22:24:28.787171+00', '2073-12-17 22:24:28.787171+00');
INSERT INTO public.typed_inbox VALUES ('payments/注文.paid', 'CONFIRMED', 'type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54', '2023-12-30 22:24:28.789379+00', '2073-12-17 22:24:28.789379+00');
ALTER TABLE ONLY public.acemq_idempotency
    ADD CONSTRAINT acemq_idempotency_pkey PRIMARY KEY (message_id);
ALTER TABLE ONLY public.acemq_outbox
    ADD CONSTRAINT acemq_outbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.acemq_saga
    ADD CONSTRAINT acemq_saga_pkey PRIMARY KEY (instance);
ALTER TABLE ONLY public.acemq_schema_registry
    ADD CONSTRAINT acemq_schema_registry_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.acemq_schema_registry_seq
    ADD CONSTRAINT acemq_schema_registry_seq_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY public.acemq_stream_checkpoint
    ADD CONSTRAINT acemq_stream_checkpoint_pkey PRIMARY KEY (stream_name, reader_name);
ALTER TABLE ONLY public.ordered_outbox
    ADD CONSTRAINT ordered_outbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.timer_outbox
    ADD CONSTRAINT timer_outbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.typed_inbox
    ADD CONSTRAINT typed_inbox_pkey PRIMARY KEY (message_id);
CREATE INDEX acemq_idempotency_expiry ON public.acemq_idempotency USING btree (expires_at);
CREATE INDEX acemq_outbox_due ON public.acemq_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX acemq_outbox_pending ON public.acemq_outbox USING btree (published_at, created_at);
CREATE INDEX acemq_saga_due ON public.acemq_saga USING btree (saga, steps, due_at) WHERE (due_at IS NOT NULL);
CREATE INDEX acemq_saga_status ON public.acemq_saga USING btree (status, updated_at);
CREATE UNIQUE INDEX acemq_schema_registry_fingerprint ON public.acemq_schema_registry USING btree (fingerprint);
CREATE INDEX ordered_outbox_due ON public.ordered_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX ordered_outbox_pending ON public.ordered_outbox USING btree (published_at, created_at);
CREATE INDEX timer_outbox_due ON public.timer_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX timer_outbox_pending ON public.timer_outbox USING btree (published_at, created_at);
CREATE INDEX typed_inbox_expiry ON public.typed_inbox USING btree (expires_at);
