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
INSERT INTO public.acemq_idempotency VALUES ('orders/handled', 'CONFIRMED', NULL, '2023-12-26 11:11:56.410951+00', '2073-12-13 11:11:56.410953+00');
INSERT INTO public.acemq_idempotency VALUES ('abandoned', 'CLAIMED', 'vm:1077:130f33/345c1b85259346569cdb', '2023-12-26 11:11:56.428653+00', '2023-12-26 11:16:56.428655+00');
INSERT INTO public.acemq_outbox VALUES ('published', '', 'orders', '{"id":"published","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116529,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.529802+00', '2023-12-26 11:11:56.544159+00', 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('claimed', '', 'orders', '{"id":"claimed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116545,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.545981+00', NULL, 0, NULL, 'vm:1077:8876b3/343999c565c946a5be26', '2023-12-26 12:11:56.555666+00');
INSERT INTO public.acemq_outbox VALUES ('stuck', '', 'orders', '{"id":"stuck","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116557,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.558027+00', NULL, 10, 'unroutable', NULL, '2023-12-26 11:11:56.648015+00');
INSERT INTO public.acemq_outbox VALUES ('failed', '', 'orders', '{"id":"failed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116648,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.648989+00', NULL, 1, 'unroutable', NULL, '2023-12-26 12:11:56.659589+00');
INSERT INTO public.acemq_outbox VALUES ('waiting', '', 'orders', '{"id":"waiting","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116663,"x-acemq-id":"waiting","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.66353+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('encrypted', '', 'secret', 'rgEHZml4dHVyZax6ohvz8IPExTwfTmeYbEtAMFWD/ETAEjV0JTZBtCpun4FsR4VmtDd1j513pGa3RYQ1P60eQ3zbqXJMilbbo/CFE2i9SEOJpeHtY/Rufkij8+HbO3ixMCjc69J9BtNoOkQL7GHzXRK3', 'base64', 'application/vnd.acemq.encrypted', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116666,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.666193+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('5aefc44e-4ecf-4650-bf28-241c26de538c', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/completed","x-acemq-first-seen":1703589116727,"x-acemq-id":"5aefc44e-4ecf-4650-bf28-241c26de538c","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-26 11:11:56.727253+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('avro', '', 'avro', 'AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1703589116668,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-26 11:11:56.67195+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('6519ea40-2b95-4c61-a1ab-efe8d0e94ac6', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/waiting","x-acemq-first-seen":1703589116878,"x-acemq-id":"6519ea40-2b95-4c61-a1ab-efe8d0e94ac6","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-26 11:11:56.878107+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_saga VALUES ('trip/completed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPLETED', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703589116714723,"ended_at":1703589116714791}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703589116714792,"ended_at":1703589116718367}},{"name":"room","stage":"done","made":"101","action":{"begun":1,"first_at":1703589116718369,"ended_at":1703589116761252}}]}', 6, 0, NULL, NULL, NULL, '2023-12-26 11:11:56.699957+00', '2023-12-26 11:11:56.765781+00');
INSERT INTO public.acemq_saga VALUES ('trip/compensating', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703589116807188,"ended_at":1703589116807242},"undo":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703589116815226,"ended_at":1703589116819568}},{"name":"payment","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"card declined","first_at":1703589116807243,"ended_at":1703589116815226}},{"name":"room","stage":"pending"}],"failed":1}', 5, 0, NULL, '2023-12-26 12:11:56.819348+00', NULL, '2023-12-26 11:11:56.798722+00', '2023-12-26 11:11:56.819349+00');
INSERT INTO public.acemq_saga VALUES ('trip/retrying', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703589116837621,"ended_at":1703589116837667}},{"name":"payment","stage":"pending","action":{"begun":1,"failed":1,"reason":"unavailable","first_at":1703589116837668,"ended_at":1703589116841402}},{"name":"room","stage":"pending"}]}', 4, 0, NULL, '2023-12-26 12:11:56.842176+00', NULL, '2023-12-26 11:11:56.830182+00', '2023-12-26 11:11:56.842179+00');
INSERT INTO public.acemq_saga VALUES ('trip/waiting', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703589116868723,"ended_at":1703589116868769}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1703589116868770,"ended_at":1703589116873642}},{"name":"room","stage":"waiting","action":{"begun":1,"first_at":1703589116873645}}]}', 5, 0, NULL, '2073-12-13 11:11:56.879069+00', NULL, '2023-12-26 11:11:56.85906+00', '2023-12-26 11:11:56.879071+00');
INSERT INTO public.acemq_saga VALUES ('trip/crashed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1703589116890963,"ended_at":1703589116891003}},{"name":"payment","stage":"pending","action":{"begun":1,"under_way":true,"first_at":1703589116891004}},{"name":"room","stage":"pending"}]}', 3, 0, 'vm:1077:c547c1/94c7c5d6f43947a58ded', '2023-12-26 11:12:56.890575+00', NULL, '2023-12-26 11:11:56.886215+00', '2023-12-26 11:11:56.890576+00');
INSERT INTO public.acemq_saga VALUES ('trip/new', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"pending"},{"name":"payment","stage":"pending"},{"name":"room","stage":"pending"}]}', 1, 0, 'vm:1077:c547c1/dfd8b1c5f10c4fd782e5', '2023-12-26 11:11:56.913355+00', NULL, '2023-12-26 11:11:56.913357+00', '2023-12-26 11:11:56.913358+00');
INSERT INTO public.acemq_schema_registry VALUES (1, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2023-12-26 11:11:56.503162+00');
INSERT INTO public.acemq_schema_registry VALUES (2, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2023-12-26 11:11:56.50652+00');
INSERT INTO public.acemq_schema_registry_seq VALUES (1, 2);
INSERT INTO public.acemq_stream_checkpoint VALUES ('events', 'audit', 4999999999, '2023-12-26 11:11:56.453537+00');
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
CREATE INDEX acemq_idempotency_expiry ON public.acemq_idempotency USING btree (expires_at);
CREATE INDEX acemq_outbox_due ON public.acemq_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX acemq_outbox_pending ON public.acemq_outbox USING btree (published_at, created_at);
CREATE INDEX acemq_saga_due ON public.acemq_saga USING btree (saga, steps, due_at) WHERE (due_at IS NOT NULL);
CREATE INDEX acemq_saga_status ON public.acemq_saga USING btree (status, updated_at);
CREATE UNIQUE INDEX acemq_schema_registry_fingerprint ON public.acemq_schema_registry USING btree (fingerprint);
