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
CREATE TABLE public.avro_outbox (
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
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0.01', vacuum_index_cleanup='on');
CREATE TABLE public.text_registry (
    id integer NOT NULL,
    fingerprint character varying(64) NOT NULL,
    format character varying(32) NOT NULL,
    subject character varying(255) NOT NULL,
    definition text NOT NULL,
    registered_at timestamp with time zone NOT NULL
);
CREATE TABLE public.text_registry_seq (
    only_row integer NOT NULL,
    last_id integer NOT NULL
);
INSERT INTO public.avro_outbox VALUES ('avro', '', 'avro', 'AEmb+egIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799420974461,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2027-01-08 15:09:34.463607+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.text_registry VALUES (1986141034, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2027-01-08 15:09:34.458193+00');
INSERT INTO public.text_registry VALUES (1234958824, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2027-01-08 15:09:34.46061+00');
INSERT INTO public.text_registry_seq VALUES (1, 0);
ALTER TABLE ONLY public.avro_outbox
    ADD CONSTRAINT avro_outbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.text_registry
    ADD CONSTRAINT text_registry_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.text_registry_seq
    ADD CONSTRAINT text_registry_seq_pkey PRIMARY KEY (only_row);
CREATE INDEX avro_outbox_due ON public.avro_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX avro_outbox_pending ON public.avro_outbox USING btree (published_at, created_at);
CREATE UNIQUE INDEX text_registry_fingerprint ON public.text_registry USING btree (fingerprint);
