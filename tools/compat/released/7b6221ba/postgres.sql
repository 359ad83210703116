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
CREATE TABLE public.failures_inbox (
    message_id character varying(255) NOT NULL,
    state character varying(16) NOT NULL,
    claimed_by character varying(64),
    recorded_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
INSERT INTO public.failures_inbox VALUES ('refunds.failures/failed', 'CONFIRMED', 'type:OrderPlaced', '2027-01-05 11:17:13.27297+00', '2076-12-23 11:17:13.27297+00');
INSERT INTO public.failures_inbox VALUES ('refunds.failures/failed/refunds.dlq/1/1799143200123', 'CONFIRMED', 'type:OrderPlaced', '2027-01-05 11:17:13.301169+00', '2076-12-23 11:17:13.301169+00');
INSERT INTO public.failures_inbox VALUES ('refunds.failures/last_f443eb46d849442c9ebfb8f0ec475cb4', 'CONFIRMED', 'type:OrderPlaced', '2027-01-05 11:17:13.317083+00', '2076-12-23 11:17:13.317083+00');
ALTER TABLE ONLY public.failures_inbox
    ADD CONSTRAINT failures_inbox_pkey PRIMARY KEY (message_id);
CREATE INDEX failures_inbox_expiry ON public.failures_inbox USING btree (expires_at);
