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
CREATE TABLE public.limits_inbox (
    message_id character varying(255) NOT NULL,
    state character varying(16) NOT NULL,
    claimed_by character varying(64),
    recorded_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE public.stamped_outbox (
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
CREATE TABLE public.stamped_outbox_keys (
    id character varying(255) NOT NULL COLLATE pg_catalog."C",
    stamp timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.01', vacuum_index_cleanup='on');
INSERT INTO public.limits_inbox VALUES ('acemq.rate-limit/Zoë''s "注文" 100%', 'LIMIT', NULL, '2027-01-09 22:20:44.746533+00', '2076-12-27 22:20:44.746533+00');
INSERT INTO public.limits_inbox VALUES ('acemq.rate-limit/de6cdd0800cb58ab29127998609591022566882464560a9aa8335e582703e80b', 'LIMIT', NULL, '2027-01-09 22:20:44.852391+00', '2076-12-27 22:20:44.852391+00');
INSERT INTO public.limits_inbox VALUES ('acemq.rate-limit/idle', 'LIMIT', NULL, '2027-01-09 22:20:44.855099+00', '2027-01-09 22:20:44.875099+00');
INSERT INTO public.stamped_outbox VALUES ('placed', '', 'stamped', '{"id":"placed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799533244622,"x-acemq-id":"placed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2027-01-09 22:20:44.639579+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.stamped_outbox VALUES ('paid', '', 'stamped', '{"id":"paid","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799533244645,"x-acemq-id":"paid","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2077-01-01 00:00:00.000001+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.stamped_outbox VALUES ('packed', '', 'stamped', '{"id":"packed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799533244660,"x-acemq-id":"packed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2077-01-01 00:00:00.000002+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.stamped_outbox VALUES ('labelled', '', 'stamped', '{"id":"labelled","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799533244660,"x-acemq-id":"labelled","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2077-01-01 00:00:00.000003+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.stamped_outbox VALUES ('opened', '', 'stamped', '{"id":"opened","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1799533244679,"x-acemq-id":"opened","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2027-01-09 22:20:44.69991+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.stamped_outbox_keys VALUES ('Zoë''s "注文" 100%', '2077-01-01 00:00:00.000003+00');
INSERT INTO public.stamped_outbox_keys VALUES ('order-2', '2027-01-09 22:20:44.69991+00');
ALTER TABLE ONLY public.limits_inbox
    ADD CONSTRAINT limits_inbox_pkey PRIMARY KEY (message_id);
ALTER TABLE ONLY public.stamped_outbox_keys
    ADD CONSTRAINT stamped_outbox_keys_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.stamped_outbox
    ADD CONSTRAINT stamped_outbox_pkey PRIMARY KEY (id);
CREATE INDEX limits_inbox_expiry ON public.limits_inbox USING btree (expires_at);
CREATE INDEX stamped_outbox_due ON public.stamped_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX stamped_outbox_keys_stamp ON public.stamped_outbox_keys USING btree (stamp);
CREATE INDEX stamped_outbox_pending ON public.stamped_outbox USING btree (published_at, created_at);
