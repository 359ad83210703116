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
INSERT INTO public.acemq_idempotency VALUES ('orders/handled', 'CONFIRMED', NULL, '2023-12-28 12:33:45.876971+00', '2073-12-15 12:33:45.876974+00');
INSERT INTO public.acemq_idempotency VALUES ('abandoned', 'CLAIMED', 'vm:22274:7d3eb0/c610539347d34a769e52', '2023-12-28 12:33:46.043237+00', '2023-12-28 12:38:46.04324+00');
INSERT INTO public.acemq_outbox VALUES ('published', '', 'orders', '{"id":"published","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766826431,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:46.445242+00', '2023-12-28 12:33:46.500373+00', 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('claimed', '', 'orders', '{"id":"claimed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766826506,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:46.508501+00', NULL, 0, NULL, 'vm:22274:06e63b/f20c66a65c2e4e608115', '2023-12-28 13:33:46.516977+00');
INSERT INTO public.acemq_outbox VALUES ('stuck', '', 'orders', '{"id":"stuck","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766826521,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:46.524678+00', NULL, 10, 'unroutable', NULL, '2023-12-28 12:33:47.025647+00');
INSERT INTO public.acemq_outbox VALUES ('failed', '', 'orders', '{"id":"failed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827035,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.039531+00', NULL, 1, 'unroutable', NULL, '2023-12-28 13:33:47.05126+00');
INSERT INTO public.acemq_outbox VALUES ('waiting', '', 'orders', '{"id":"waiting","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827061,"x-acemq-id":"waiting","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.06766+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('encrypted', '', 'secret', 'rgEHZml4dHVyZTNIJwaZDR8B4vGiHLhJa1otyLJUp0NvkEgvsf3k997yodGunL5C31IOnUBFd7pPzsB/nt+otJG68/NbHk1/Nbj1B/qkzKpUVdJi5NIRQ/3cVPy7e3jRsx/uOQ06S7xu+BnIvxO4a0PC', 'base64', 'application/vnd.acemq.encrypted', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827069,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.077237+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('e46bbb66-ca0c-4f21-b5e5-fc687b5612d5', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/waiting","x-acemq-first-seen":1703766827904,"x-acemq-id":"e46bbb66-ca0c-4f21-b5e5-fc687b5612d5","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-28 12:33:47.909954+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('avro', '', 'avro', 'AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827086,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.094383+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('fb018386-7c0d-4e30-a194-2fae5cf124fa', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/completed","x-acemq-first-seen":1703766827659,"x-acemq-id":"fb018386-7c0d-4e30-a194-2fae5cf124fa","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-28 12:33:47.68205+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_saga VALUES ('trip/completed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPLETED', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703766827643823,"ended_at":1703766827643891}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703766827643892,"ended_at":1703766827660417}},{"name":"room","stage":"done","made":"101","action":{"begun":1,"first_at":1703766827660421,"ended_at":1703766827724534}}]}', 6, 0, NULL, NULL, NULL, '2023-12-28 12:33:47.608467+00', '2023-12-28 12:33:47.727707+00');
INSERT INTO public.acemq_saga VALUES ('trip/compensating', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703766827789220,"ended_at":1703766827789287},"undo":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703766827807702,"ended_at":1703766827819437}},{"name":"payment","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"card declined","first_at":1703766827789288,"ended_at":1703766827807702}},{"name":"room","stage":"pending"}],"failed":1}', 5, 0, NULL, '2023-12-28 13:33:47.820285+00', NULL, '2023-12-28 12:33:47.768949+00', '2023-12-28 12:33:47.820287+00');
INSERT INTO public.acemq_saga VALUES ('trip/retrying', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703766827849973,"ended_at":1703766827850040}},{"name":"payment","stage":"pending","action":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703766827850041,"ended_at":1703766827865410}},{"name":"room","stage":"pending"}]}', 4, 0, NULL, '2023-12-28 13:33:47.865578+00', NULL, '2023-12-28 12:33:47.835899+00', '2023-12-28 12:33:47.86558+00');
INSERT INTO public.acemq_saga VALUES ('trip/waiting', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703766827902370,"ended_at":1703766827902444}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703766827902445,"ended_at":1703766827904278}},{"name":"room","stage":"waiting","action":{"begun":1,"first_at":1703766827904281}}]}', 5, 0, NULL, '2073-12-15 12:33:47.90819+00', NULL, '2023-12-28 12:33:47.883227+00', '2023-12-28 12:33:47.908192+00');
INSERT INTO public.acemq_saga VALUES ('trip/crashed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703766827940380,"ended_at":1703766827940445}},{"name":"payment","stage":"pending","action":{"begun":1,"under_way":true,"first_at":1703766827940446}},{"name":"room","stage":"pending"}]}', 3, 0, 'vm:22274:1492d7/a80595345c484f139611', '2023-12-28 12:34:47.941983+00', NULL, '2023-12-28 12:33:47.92515+00', '2023-12-28 12:33:47.941986+00');
INSERT INTO public.acemq_saga VALUES ('trip/new', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"pending"},{"name":"payment","stage":"pending"},{"name":"room","stage":"pending"}]}', 1, 0, 'vm:22274:1492d7/15bf4ea9b60647f2ab2e', '2023-12-28 12:33:47.960547+00', NULL, '2023-12-28 12:33:47.960549+00', '2023-12-28 12:33:47.960551+00');
INSERT INTO public.acemq_schema_registry VALUES (1, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2023-12-28 12:33:46.322898+00');
INSERT INTO public.acemq_schema_registry VALUES (2, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2023-12-28 12:33:46.347501+00');
INSERT INTO public.acemq_schema_registry_seq VALUES (1, 2);
INSERT INTO public.acemq_stream_checkpoint VALUES ('events', 'audit', 4999999999, '2023-12-28 12:33:46.187635+00');
INSERT INTO public.ordered_outbox VALUES ('placed', '', 'orders', '{"id":"placed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827190,"x-acemq-id":"placed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.197632+00', NULL, 10, 'unroutable', NULL, '2023-12-28 12:33:47.40881+00');
INSERT INTO public.ordered_outbox VALUES ('paid', '', 'orders', '{"id":"paid","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827411,"x-acemq-id":"paid","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.420047+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('due', '', 'orders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703770427421,"x-acemq-id":"due","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 13:33:47.43139+00', NULL, 0, NULL, NULL, '2023-12-28 13:33:47.43139+00');
INSERT INTO public.ordered_outbox VALUES ('cancelled', '', 'orders', '{"id":"cancelled","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280566827434,"x-acemq-id":"cancelled","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2073-12-15 12:33:47.4405+00', NULL, 0, NULL, NULL, '2073-12-15 12:33:47.4405+00');
INSERT INTO public.ordered_outbox VALUES ('other', '', 'orders', '{"id":"other","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703766827442,"x-acemq-id":"other","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-28 12:33:47.45151+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('hourly@2023-12-28T13:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"hourly@2023-12-28T13:00:00Z","x-acemq-first-seen":1703768400000,"x-acemq-id":"hourly@2023-12-28T13:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2023-12-28 13:00:00+00', NULL, 0, NULL, NULL, '2023-12-28 13:00:00+00');
INSERT INTO public.ordered_outbox VALUES ('rarely@2069-12-07T00:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"rarely@2069-12-07T00:00:00Z","x-acemq-first-seen":3153600000000,"x-acemq-id":"rarely@2069-12-07T00:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2069-12-07 00:00:00+00', NULL, 0, NULL, NULL, '2069-12-07 00:00:00+00');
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
CREATE INDEX acemq_idempotency_expiry ON public.acemq_idempotency USING btree (expires_at);
CREATE INDEX acemq_outbox_due ON public.acemq_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX acemq_outbox_pending ON public.acemq_outbox USING btree (published_at, created_at);
CREATE INDEX acemq_saga_due ON public.acemq_saga USING btree (saga, steps, due_at) WHERE (due_at IS NOT NULL);
CREATE INDEX acemq_saga_status ON public.acemq_saga USING btree (status, updated_at);
CREATE UNIQUE INDEX acemq_schema_registry_fingerprint ON public.acemq_schema_registry USING btree (fingerprint);
CREATE INDEX ordered_outbox_due ON public.ordered_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX ordered_outbox_pending ON public.ordered_outbox USING btree (published_at, created_at);
