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
INSERT INTO public.acemq_portable_inbox VALUES ('payments/%5ao%c3%ab%27s%20%22%e6%b3%a8%e6%96%87%22%20100%25', 'confirmed', 'fe439c2396554783bf956034e861d58b6601b3eaf2d24e178f7ed527c89216dc', 'type:order.paid', 3280894875514036);
INSERT INTO public.acemq_portable_inbox VALUES ('%h1ebbcc7bab5442acdcad9d95f152bd2c194b94998be0f4775b2b75e82aba5cf9', 'confirmed', 'fe439c2396554783bf956034e861d58b3e0f364b1f5447a49b83463a39081189', 'type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54', 3280894875540525);
INSERT INTO public.acemq_portable_inbox VALUES ('abandoned', 'claimed', '883bea2dc22347609a1179c0a2f64d5173fd6cb484da4b16a4950f01c64ecfd2', '', 1704094876554405);
INSERT INTO public.acemq_portable_outbox VALUES ('claimed', 'pending', '', 'orders', 'application/json', 1704094875895460, 1704094876900959, NULL, 'b5c24163f6b64224bd29c7ad2a29571e', 0, NULL, 104, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875893,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"claimed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('published', 'published', '', 'orders', 'application/json', 1704094875847473, NULL, 1704094875917656, NULL, 0, NULL, 106, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875835,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"published","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('stuck', 'stuck', '', 'orders', 'application/json', 1704094875868578, NULL, NULL, NULL, 1, 'unroutable', 102, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875865,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"stuck","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('failed', 'pending', '', 'orders', 'application/json', 1704094875878775, 1704094876926447, NULL, NULL, 1, 'unroutable', 103, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875873,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"failed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('%5ao%c3%ab%27s%20%22%e6%b3%a8%e6%96%87%22%20100%25', 'pending', '', 'orders', 'application/json', 1704094875938220, 1704094875938220, NULL, NULL, 0, NULL, 143, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875928,"x-acemq-id":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" 100%25","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" 100%25","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('due', 'pending', '', 'orders', 'application/json', 1704094876946733, 1704094876946733, NULL, NULL, 0, NULL, 100, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094876945,"x-acemq-id":"due","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"due","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('delayed', 'pending', '', 'orders', 'application/json', 3280894875958812, 3280894875958812, NULL, NULL, 0, NULL, 104, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280894875954,"x-acemq-id":"delayed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '{"id":"delayed","cents":-9007199254740993,"note":"Zo%c3%ab%27s %5c"%e6%b3%a8%e6%96%87%5c" %f0%9f%93%a6"}');
INSERT INTO public.acemq_portable_outbox VALUES ('encrypted', 'pending', '', 'secret', 'application/vnd.acemq.encrypted', 1704094876248312, 1704094876248312, NULL, NULL, 0, NULL, 256, '{"gift":true,"rank":-7,"tenant":"Zo%c3%ab","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704094875961,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '%ae%01%07fixturemb%dd%ab%f9%cc%0f%e7%13%a7l%0d%06%04%1cG%c2%f5%9e%bb@%c1%db%3f%bd%c5%b2%cdwxjax%e5Ru%ff8%f1%1b%1eW%e3e%b9%c6%1f%d0%e8L%ec%dc%04Ms%99%d0%f5*%b0%ed%e4%99%0a<*%b9hQ%10%a2%ca%17{%b1fMT^%90|W%a7%ea%fb%be%e1%c8%bc%edOTW%b6%f7u%d2%d8%e7A%cc%11%07|');
ALTER TABLE ONLY public.acemq_portable_inbox
    ADD CONSTRAINT acemq_portable_inbox_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.acemq_portable_outbox
    ADD CONSTRAINT acemq_portable_outbox_pkey PRIMARY KEY (id);
CREATE INDEX acemq_portable_inbox_by_time ON public.acemq_portable_inbox USING btree (expires_at);
CREATE INDEX acemq_portable_outbox_by_time ON public.acemq_portable_outbox USING btree (state, created_at);
