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
INSERT INTO public.acemq_idempotency VALUES ('orders/handled', 'CONFIRMED', NULL, '2023-12-29 07:03:17.194128+00', '2073-12-16 07:03:17.194128+00');
INSERT INTO public.acemq_idempotency VALUES ('abandoned', 'CLAIMED', 'vm:6808:328c53/9aa0f500e6c742b991e0', '2023-12-29 07:03:17.218784+00', '2023-12-29 07:08:17.218784+00');
INSERT INTO public.acemq_outbox VALUES ('published', '', 'orders', '{"id":"published","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397605,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.60986+00', '2023-12-29 07:03:17.667127+00', 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('claimed', '', 'orders', '{"id":"claimed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397667,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.670543+00', NULL, 0, NULL, 'vm:6808:d6fc1d/8fe69e1b7f084df2a37d', '2023-12-29 08:03:17.681691+00');
INSERT INTO public.acemq_outbox VALUES ('stuck', '', 'orders', '{"id":"stuck","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397683,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.689894+00', NULL, 10, 'unroutable', NULL, '2023-12-29 07:03:17.914933+00');
INSERT INTO public.acemq_outbox VALUES ('failed', '', 'orders', '{"id":"failed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397915,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.917583+00', NULL, 1, 'unroutable', NULL, '2023-12-29 08:03:17.930992+00');
INSERT INTO public.acemq_outbox VALUES ('waiting', '', 'orders', '{"id":"waiting","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397931,"x-acemq-id":"waiting","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.935473+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('encrypted', '', 'secret', 'rgEHZml4dHVyZUMunJOCkTUUVmAAfcIHDt7IhayKaRpGWvnALqJPN6oIJxpNQLkCR7P+DLkz8Xxb4GRXwU7GKQxNw7OVKLMkCfTKC13jrffGhVHk225jehh0RlRxRcWzGWiO69jRu8SoINhhQqLzDE8g', 'base64', 'application/vnd.acemq.encrypted', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397936,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.946681+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('avro', '', 'avro', 'AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833397947,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:17.959239+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('9c93203f-fcf8-4eac-a08e-3062043d4323', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/completed","x-acemq-first-seen":1703833398770,"x-acemq-id":"9c93203f-fcf8-4eac-a08e-3062043d4323","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-29 07:03:18.792842+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('2bb3132c-2edc-4438-ae77-2c888c930116', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/waiting","x-acemq-first-seen":1703833399011,"x-acemq-id":"2bb3132c-2edc-4438-ae77-2c888c930116","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-29 07:03:19.024241+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_saga VALUES ('charge/doubtful', 'charge', '7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735', 'RUNNING', '{"input":"100","steps":[{"name":"card","stage":"pending","action":{"begun":1,"failed":1,"in_doubt":true,"reason":"504","first_at":1703833398644584,"ended_at":1703833398644662}}]}', 3, 0, NULL, '2023-12-29 08:03:18.655362+00', NULL, '2023-12-29 07:03:18.636193+00', '2023-12-29 07:03:18.655363+00');
INSERT INTO public.acemq_saga VALUES ('trip/completed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPLETED', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703833398748623,"ended_at":1703833398748690}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703833398748691,"ended_at":1703833398761559}},{"name":"room","stage":"done","made":"101","action":{"begun":1,"first_at":1703833398761562,"ended_at":1703833398820481}}]}', 6, 0, NULL, NULL, NULL, '2023-12-29 07:03:18.737389+00', '2023-12-29 07:03:18.834067+00');
INSERT INTO public.acemq_saga VALUES ('trip/compensating', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703833398883475,"ended_at":1703833398883550},"undo":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703833398894063,"ended_at":1703833398910180}},{"name":"payment","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"card declined","first_at":1703833398883551,"ended_at":1703833398894063}},{"name":"room","stage":"pending"}],"failed":1}', 5, 0, NULL, '2023-12-29 08:03:18.91568+00', NULL, '2023-12-29 07:03:18.873137+00', '2023-12-29 07:03:18.915681+00');
INSERT INTO public.acemq_saga VALUES ('trip/retrying', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703833398952408,"ended_at":1703833398952666}},{"name":"payment","stage":"pending","action":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703833398952669,"ended_at":1703833398959053}},{"name":"room","stage":"pending"}]}', 4, 0, NULL, '2023-12-29 08:03:18.962356+00', NULL, '2023-12-29 07:03:18.936141+00', '2023-12-29 07:03:18.962356+00');
INSERT INTO public.acemq_saga VALUES ('trip/waiting', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703833399000417,"ended_at":1703833399000483}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703833399000484,"ended_at":1703833399008402}},{"name":"room","stage":"waiting","action":{"begun":1,"first_at":1703833399008404}}]}', 5, 0, NULL, '2073-12-16 07:03:19.022311+00', NULL, '2023-12-29 07:03:18.985367+00', '2023-12-29 07:03:19.022311+00');
INSERT INTO public.acemq_saga VALUES ('trip/crashed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703833399054421,"ended_at":1703833399054486}},{"name":"payment","stage":"pending","action":{"begun":1,"under_way":true,"first_at":1703833399054487}},{"name":"room","stage":"pending"}]}', 3, 0, 'vm:6808:b153f0/07b66d4090684307abb7', '2023-12-29 07:04:19.056399+00', NULL, '2023-12-29 07:03:19.048114+00', '2023-12-29 07:03:19.056399+00');
INSERT INTO public.acemq_saga VALUES ('trip/new', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"pending"},{"name":"payment","stage":"pending"},{"name":"room","stage":"pending"}]}', 1, 0, 'vm:6808:b153f0/cafdb31de9884d6199a7', '2023-12-29 07:03:19.080626+00', NULL, '2023-12-29 07:03:19.080627+00', '2023-12-29 07:03:19.080627+00');
INSERT INTO public.acemq_schema_registry VALUES (1, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2023-12-29 07:03:17.486923+00');
INSERT INTO public.acemq_schema_registry VALUES (2, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2023-12-29 07:03:17.51466+00');
INSERT INTO public.acemq_schema_registry_seq VALUES (1, 2);
INSERT INTO public.acemq_stream_checkpoint VALUES ('events', 'audit', 4999999999, '2023-12-29 07:03:17.352453+00');
INSERT INTO public.ordered_outbox VALUES ('placed', '', 'orders', '{"id":"placed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833398036,"x-acemq-id":"placed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:18.043002+00', NULL, 10, 'unroutable', NULL, '2023-12-29 07:03:18.257567+00');
INSERT INTO public.ordered_outbox VALUES ('paid', '', 'orders', '{"id":"paid","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833398258,"x-acemq-id":"paid","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:18.261926+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('due', '', 'orders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703836998264,"x-acemq-id":"due","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 08:03:18.268725+00', NULL, 0, NULL, NULL, '2023-12-29 08:03:18.268725+00');
INSERT INTO public.ordered_outbox VALUES ('cancelled', '', 'orders', '{"id":"cancelled","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280633398271,"x-acemq-id":"cancelled","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2073-12-16 07:03:18.278112+00', NULL, 0, NULL, NULL, '2073-12-16 07:03:18.278112+00');
INSERT INTO public.ordered_outbox VALUES ('other', '', 'orders', '{"id":"other","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703833398280,"x-acemq-id":"other","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-29 07:03:18.286839+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('hourly@2023-12-29T08:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"hourly@2023-12-29T08:00:00Z","x-acemq-first-seen":1703836800000,"x-acemq-id":"hourly@2023-12-29T08:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2023-12-29 08:00:00+00', NULL, 0, NULL, NULL, '2023-12-29 08:00:00+00');
INSERT INTO public.ordered_outbox VALUES ('rarely@2069-12-07T00:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"rarely@2069-12-07T00:00:00Z","x-acemq-first-seen":3153600000000,"x-acemq-id":"rarely@2069-12-07T00:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2069-12-07 00:00:00+00', NULL, 0, NULL, NULL, '2069-12-07 00:00:00+00');
INSERT INTO public.timer_outbox VALUES ('due.458a4770df2b51b57769.00000000027869128306962409', '', 'reminders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"8854eb53-bfff-4da9-9a75-185d1aaa2bf9","x-acemq-first-seen":1703836998446,"x-acemq-id":"due.458a4770df2b51b57769.00000000027869128306962409","x-acemq-origin":"shop@vm","x-acemq-timer":"due","x-acemq-type":"reminders","x-acemq-version":1}', '2023-12-29 08:03:18.478837+00', NULL, 0, NULL, NULL, '2023-12-29 08:03:18.478837+00');
INSERT INTO public.timer_outbox VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000011415604014423316', '', 'reminders', '{"id":"Zoë''s \"注文\" 100%","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"1c8a3cc4-2b75-4483-8b18-357696b1bc15","x-acemq-first-seen":3280633398487,"x-acemq-id":"Zo__s______100_.2256b30d41333c819a0c.00000000011415604014423316","x-acemq-origin":"shop@vm","x-acemq-timer":"Zoë''s \"注文\" 100%","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-16 07:03:18.519289+00', NULL, 0, NULL, NULL, '2073-12-16 07:03:18.519289+00');
INSERT INTO public.timer_outbox VALUES ('order-2.3d5e3106cd72ba03fede.00000000011794366789936526', '', 'reminders', '{"id":"order-2","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"07171100-ed5f-4b29-aa8b-9417c1b52985","x-acemq-first-seen":3280633398522,"x-acemq-id":"order-2.3d5e3106cd72ba03fede.00000000011794366789936526","x-acemq-origin":"shop@vm","x-acemq-timer":"order-2","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-16 07:03:18.549911+00', NULL, 0, NULL, NULL, '2073-12-16 07:03:18.549911+00');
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
