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
CREATE TABLE public.acemq_portable_inbox (
    id character varying(255) NOT NULL,
    state character varying(16),
    token character varying(64),
    type_tag character varying(192),
    expires_at bigint
);
CREATE TABLE public.acemq_portable_outbox (
    id character varying(255) NOT NULL,
    state character varying(16),
    exchange_name character varying(765),
    routing_key character varying(765),
    content_type character varying(765),
    created_at bigint,
    available_at bigint,
    published_at bigint,
    token character varying(64),
    attempts bigint,
    last_error character varying(1000),
    body_length bigint,
    headers text,
    body text
);
INSERT INTO public.acemq_portable_inbox VALUES ('payments/%5ao%c3%ab%27s%20%22%e6%b3%a8%e6%96%87%22%20100%25', 'confirmed', 'f30bac485c37467d9f004392369dd193497adf4997ef4128ad8188c7d5498f0c', 'type:order.paid', 3280959775405949);
INSERT INTO public.acemq_portable_inbox VALUES ('%h1ebbcc7bab5442acdcad9d95f152bd2c194b94998be0f4775b2b75e82aba5cf9', 'confirmed', 'f30bac485c37467d9f004392369dd193fbdec8f380084ca79e056d1632e00be2', 'type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54', 3280959775434486);
INSERT INTO public.acemq_portable_inbox VALUES ('abandoned', 'claimed', '7cdb1f91b5194daeaf716c56229fe887f1b7a31a205c410bb4d20c81bfe36625', '', 1704159776448116);
INSERT INTO public.acemq_portable_inbox VALUES ('payments/unfinished', 'confirmed', 'ffebd603c43a4da19e93b64bd89405740d25090d100e4ca8a5e5888611dd5667', 'unfinished:', 3280959777142339);
INSERT INTO public.acemq_portable_outbox VALUES ('claimed', 'pending', '', 'orders', 'application/json', 1704159775948094, 1704159776981817, NULL, 'eff999a312e647a09ed4040e8969ab1b', 0, NULL, 104, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159775942,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"claimed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('published', 'published', '', 'orders', 'application/json', 1704159775838126, NULL, 1704159776014112, NULL, 0, NULL, 106, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159775814,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"published","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('stuck', 'stuck', '', 'orders', 'application/json', 1704159775890583, NULL, NULL, NULL, 1, 'unroutable', 102, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159775874,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"stuck","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('failed', 'pending', '', 'orders', 'application/json', 1704159775919147, 1704159777037771, NULL, NULL, 1, 'unroutable', 103, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159775906,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"failed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('%5ao%c3%ab%27s%20%22%e6%b3%a8%e6%96%87%22%20100%25', 'pending', '', 'orders', 'application/json', 1704159776073691, 1704159776073691, NULL, NULL, 0, NULL, 143, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159776051,"x-acemq-id":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" 100%25","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" 100%25","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('due', 'pending', '', 'orders', 'application/json', 1704159777109713, 1704159777109713, NULL, NULL, 0, NULL, 100, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159777086,"x-acemq-id":"due","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"due","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('delayed', 'pending', '', 'orders', 'application/json', 3280959776129751, 3280959776129751, NULL, NULL, 0, NULL, 104, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280959776114,"x-acemq-id":"delayed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"delayed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('encrypted', 'pending', '', 'secret', 'application/vnd.acemq.encrypted', 1704159776823089, 1704159776823089, NULL, NULL, 0, NULL, 256, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704159776136,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '%ae%01%07fixture1;%00%87%81%db%d7%a8%ceI5%84%11%e6P4%948%e6%8aU-%ebF%e9%07P%c2%98%a5"%27%99%25HUzd>%80r%8fM%f9:%82%b8lf%a7%ae%a0%bc%ddF9%cd%b4m%bf%83%c0%15%05p%a8FSl%17%01%d6%98{w%b0%e2x{%f7%a5%ff%16%02w%ff"%16%d7%f4%f4%d8%e4(%dd%cf%a3%d0%e3%17%ab%cf%15%ca');
ALTER TABLE ONLY public.acemq_portable_inbox
    ADD CONSTRAINT acemq_portable_inbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.acemq_portable_outbox
    ADD CONSTRAINT acemq_portable_outbox_pkey PRIMARY KEY (id);
CREATE INDEX acemq_portable_inbox_by_time ON public.acemq_portable_inbox USING btree (expires_at);
CREATE INDEX acemq_portable_outbox_by_time ON public.acemq_portable_outbox USING btree (state, created_at);
