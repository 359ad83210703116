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
CREATE TABLE public.visit_outbox (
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
INSERT INTO public.acemq_idempotency VALUES ('orders/handled', 'CONFIRMED', 'type:orders', '2023-12-31 11:49:23.440664+00', '2073-12-18 11:49:23.440664+00');
INSERT INTO public.acemq_idempotency VALUES ('abandoned', 'CLAIMED', 'vm:26830:61f8b7/2ba4a67607d54f3eb763', '2023-12-31 11:49:23.474992+00', '2023-12-31 11:54:23.474992+00');
INSERT INTO public.acemq_outbox VALUES ('published', '', 'orders', '{"id":"published","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023363842,"x-acemq-id":"published","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:23.845747+00', '2023-12-31 11:49:23.867393+00', 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('claimed', '', 'orders', '{"id":"claimed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023363875,"x-acemq-id":"claimed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:23.887972+00', NULL, 0, NULL, 'vm:26830:ab0fa2/574d5e5bc67144b48ff4', '2023-12-31 12:49:23.893772+00');
INSERT INTO public.acemq_outbox VALUES ('stuck', '', 'orders', '{"id":"stuck","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023363896,"x-acemq-id":"stuck","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:23.897617+00', NULL, 10, 'unroutable', NULL, '2023-12-31 11:49:24.048454+00');
INSERT INTO public.acemq_outbox VALUES ('failed', '', 'orders', '{"id":"failed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364049,"x-acemq-id":"failed","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.055388+00', NULL, 1, 'unroutable', NULL, '2023-12-31 12:49:24.080391+00');
INSERT INTO public.acemq_outbox VALUES ('waiting', '', 'orders', '{"id":"waiting","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364083,"x-acemq-id":"waiting","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.084903+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('encrypted', '', 'secret', 'rgEHZml4dHVyZVkueOJLgpZgPwQ4On0hgEzug1ASCDq9LJuuIAN1wYWrQgFBdJYe32DtLGZIMHhYqprs6EuSdWHUBx1mO/iuf2iSSc6RiGFB7FZCpLcRj5bfdyYWBlYhWA4rMLn8Dpli8nOzqfvF4qXj', 'base64', 'application/vnd.acemq.encrypted', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364091,"x-acemq-id":"encrypted","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.092084+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('avro', '', 'avro', 'AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om', 'base64', 'application/vnd.acemq.avro', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364097,"x-acemq-id":"avro","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.099987+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('64062128-6964-4170-a878-aaba19fb0548', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/completed","x-acemq-first-seen":1704023365454,"x-acemq-id":"64062128-6964-4170-a878-aaba19fb0548","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-31 11:49:25.465815+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_outbox VALUES ('5b057c29-3b36-4202-b9cb-9bd136dfaf1f', '', 'rooms', '"pay(book(Lima))"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"trip/waiting","x-acemq-first-seen":1704023365612,"x-acemq-id":"5b057c29-3b36-4202-b9cb-9bd136dfaf1f","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-31 11:49:25.613374+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.acemq_saga VALUES ('charge/doubtful', 'charge', '7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735', 'RUNNING', '{"input":"100","steps":[{"name":"card","stage":"pending","action":{"begun":1,"failed":1,"in_doubt":true,"reason":"504","first_at":1704023364653548,"ended_at":1704023364653604}}]}', 3, 0, NULL, '2023-12-31 12:49:24.661554+00', NULL, '2023-12-31 11:49:24.647543+00', '2023-12-31 11:49:24.661555+00');
INSERT INTO public.acemq_saga VALUES ('charge/stranded', 'charge', '7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735', 'RUNNING', '{"stranded":"the stored value does not match the input type of step \"card\": cannot read the body as JSON: invalid type: integer, expected a boolean at line 1 column 3","input":"100","steps":[{"name":"card","stage":"pending"}]}', 3, 0, NULL, '2023-12-31 11:49:25.727384+00', NULL, '2023-12-31 11:49:24.691362+00', '2023-12-31 11:49:24.727385+00');
INSERT INTO public.acemq_saga VALUES ('visit/undone', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATED', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364988466,"ended_at":1704023364991724},"undo":{"begun":1,"first_at":1704023365045109,"ended_at":1704023365056192}},{"name":"charge","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364991728,"ended_at":1704023364999780},"undo":{"begun":1,"first_at":1704023365045050,"ended_at":1704023365045107}},{"name":"approved","stage":"failed","action":{"begun":0,"failed":1,"fatal":true,"reason":"cancelled: the guest asked","ended_at":1704023365036499},"wait":{"until":3280823365007740}},{"name":"room","stage":"pending"}],"failed":2}', 9, 0, NULL, NULL, NULL, '2023-12-31 11:49:24.977041+00', '2023-12-31 11:49:25.060179+00');
INSERT INTO public.acemq_saga VALUES ('visit/timed-out', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATED', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364846461,"ended_at":1704023364849871},"undo":{"begun":1,"first_at":1704023365107991,"ended_at":1704023365115972}},{"name":"charge","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364849873,"ended_at":1704023364854291},"undo":{"begun":1,"first_at":1704023365103706,"ended_at":1704023365107988}},{"name":"approved","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"the wait timed out","first_at":1704023365099740,"ended_at":1704023365103706},"wait":{"until":1704023364859828}},{"name":"room","stage":"pending"}],"failed":2,"skipped":{"secs":1576800000,"nanos":0}}', 10, 0, NULL, NULL, NULL, '2023-12-31 11:49:24.809035+00', '2023-12-31 11:49:25.121231+00');
INSERT INTO public.acemq_saga VALUES ('visit/waiting', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365157539,"ended_at":1704023365200971}},{"name":"charge","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365200975,"ended_at":1704023365209636}},{"name":"approved","stage":"pending","wait":{"until":3280823365213099}},{"name":"room","stage":"pending"}]}', 5, 0, NULL, '2073-12-18 11:49:25.216129+00', NULL, '2023-12-31 11:49:25.153585+00', '2023-12-31 11:49:25.221741+00');
INSERT INTO public.acemq_saga VALUES ('visit/cancelled', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365288656,"ended_at":1704023365292825}},{"name":"charge","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365292828,"ended_at":1704023365300200}},{"name":"approved","stage":"failed","action":{"begun":0,"failed":1,"fatal":true,"reason":"cancelled: the guest asked","ended_at":1704023365395685},"wait":{"until":3280823365302459}},{"name":"room","stage":"pending"}],"failed":2}', 6, 0, NULL, '2023-12-31 11:49:25.396805+00', NULL, '2023-12-31 11:49:25.281836+00', '2023-12-31 11:49:25.396805+00');
INSERT INTO public.acemq_saga VALUES ('visit/unstarted', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATED', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"failed","action":{"begun":0,"failed":1,"fatal":true,"reason":"cancelled: the guest asked","ended_at":1704023365405486}},{"name":"charge","stage":"pending"},{"name":"approved","stage":"pending","wait":{}},{"name":"room","stage":"pending"}],"failed":0}', 2, 0, NULL, NULL, NULL, '2023-12-31 11:49:25.400013+00', '2023-12-31 11:49:25.406331+00');
INSERT INTO public.acemq_saga VALUES ('visit/abandoned', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATED', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"resolved","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365349935,"ended_at":1704023365350326},"note":"by phone"},{"name":"charge","stage":"resolved","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365350327,"ended_at":1704023365355035},"note":"by phone"},{"name":"approved","stage":"resolved","action":{"begun":0,"fatal":true,"reason":"the instance was abandoned"},"note":"by phone","wait":{"until":3280823365357441}},{"name":"room","stage":"pending"}],"failed":2,"abandoned":true}', 6, 0, NULL, NULL, NULL, '2023-12-31 11:49:25.343851+00', '2023-12-31 11:49:25.413344+00');
INSERT INTO public.acemq_saga VALUES ('visit/unanswered', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'COMPENSATED', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364900480,"ended_at":1704023364901023},"undo":{"begun":1,"first_at":1704023365123869,"ended_at":1704023365127122}},{"name":"charge","stage":"undone","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364901025,"ended_at":1704023364904221},"undo":{"begun":1,"first_at":1704023365108790,"ended_at":1704023365123865}},{"name":"approved","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023364904223,"ended_at":1704023364913479},"wait":{}},{"name":"room","stage":"undone","action":{"begun":1,"failed":1,"in_doubt":true,"reason":"no reply arrived within 438000h","first_at":1704023364913481,"ended_at":1704023365102796},"undo":{"begun":1,"first_at":1704023365102796,"ended_at":1704023365108776}}],"failed":3,"skipped":{"secs":1576800000,"nanos":0}}', 12, 0, NULL, NULL, NULL, '2023-12-31 11:49:24.893318+00', '2023-12-31 11:49:25.132853+00');
INSERT INTO public.acemq_saga VALUES ('visit/notified', 'visit', '8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"hold","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365234430,"ended_at":1704023365236610}},{"name":"charge","stage":"done","made":"\"Lima\"","action":{"begun":1,"first_at":1704023365236612,"ended_at":1704023365249023}},{"name":"approved","stage":"pending","wait":{"until":3280823365251454,"notified":1}},{"name":"room","stage":"pending"}]}', 6, 0, NULL, '2023-12-31 11:49:25.388584+00', NULL, '2023-12-31 11:49:25.230621+00', '2023-12-31 11:49:25.388584+00');
INSERT INTO public.acemq_saga VALUES ('trip/completed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPLETED', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1704023365437185,"ended_at":1704023365437257}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1704023365437259,"ended_at":1704023365439348}},{"name":"room","stage":"done","made":"101","action":{"begun":1,"first_at":1704023365439351,"ended_at":1704023365482809}}]}', 6, 0, NULL, NULL, NULL, '2023-12-31 11:49:25.430727+00', '2023-12-31 11:49:25.484955+00');
INSERT INTO public.acemq_saga VALUES ('trip/compensating', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'COMPENSATING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1704023365515213,"ended_at":1704023365515273},"undo":{"begun":1,"failed":1,"reason":"unavailable","first_at":1704023365526405,"ended_at":1704023365530023}},{"name":"payment","stage":"failed","action":{"begun":1,"failed":1,"fatal":true,"reason":"card declined","first_at":1704023365515274,"ended_at":1704023365526405}},{"name":"room","stage":"pending"}],"failed":1}', 5, 0, NULL, '2023-12-31 12:49:25.532679+00', NULL, '2023-12-31 11:49:25.512385+00', '2023-12-31 11:49:25.532679+00');
INSERT INTO public.acemq_saga VALUES ('trip/retrying', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1704023365568281,"ended_at":1704023365568360}},{"name":"payment","stage":"pending","action":{"begun":1,"failed":1,"reason":"unavailable","first_at":1704023365568362,"ended_at":1704023365574961}},{"name":"room","stage":"pending"}]}', 4, 0, NULL, '2023-12-31 12:49:25.580136+00', NULL, '2023-12-31 11:49:25.562986+00', '2023-12-31 11:49:25.580137+00');
INSERT INTO public.acemq_saga VALUES ('trip/waiting', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'WAITING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1704023365604725,"ended_at":1704023365604785}},{"name":"payment","stage":"done","made":"\"pay(book(Lima))\"","action":{"begun":1,"first_at":1704023365604787,"ended_at":1704023365607497}},{"name":"room","stage":"waiting","action":{"begun":1,"first_at":1704023365607500}}]}', 5, 0, NULL, '2073-12-18 11:49:25.612954+00', NULL, '2023-12-31 11:49:25.599815+00', '2023-12-31 11:49:25.612955+00');
INSERT INTO public.acemq_saga VALUES ('trip/crashed', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"done","made":"\"book(Lima)\"","action":{"begun":1,"first_at":1704023365644936,"ended_at":1704023365644998}},{"name":"payment","stage":"pending","action":{"begun":1,"under_way":true,"first_at":1704023365644999}},{"name":"room","stage":"pending"}]}', 3, 0, 'vm:26830:fa091d/855545879f314bfaa401', '2023-12-31 11:50:25.65184+00', NULL, '2023-12-31 11:49:25.635826+00', '2023-12-31 11:49:25.65184+00');
INSERT INTO public.acemq_saga VALUES ('trip/new', 'trip', 'a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530', 'RUNNING', '{"input":"\"Lima\"","steps":[{"name":"flight","stage":"pending"},{"name":"payment","stage":"pending"},{"name":"room","stage":"pending"}]}', 1, 0, 'vm:26830:fa091d/443bf0d39ca34a8e9a36', '2023-12-31 11:49:25.671262+00', NULL, '2023-12-31 11:49:25.671264+00', '2023-12-31 11:49:25.671264+00');
INSERT INTO public.acemq_schema_registry VALUES (1, 'd9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}', '2023-12-31 11:49:23.741033+00');
INSERT INTO public.acemq_schema_registry VALUES (2, '266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98', 'avro', 'Order', '{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}', '2023-12-31 11:49:23.76205+00');
INSERT INTO public.acemq_schema_registry_seq VALUES (1, 2);
INSERT INTO public.acemq_stream_checkpoint VALUES ('events', 'audit', 4999999999, '2023-12-31 11:49:23.544319+00');
INSERT INTO public.ordered_outbox VALUES ('placed', '', 'orders', '{"id":"placed","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364175,"x-acemq-id":"placed","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.176899+00', NULL, 10, 'unroutable', NULL, '2023-12-31 11:49:24.338825+00');
INSERT INTO public.ordered_outbox VALUES ('paid', '', 'orders', '{"id":"paid","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364345,"x-acemq-id":"paid","x-acemq-ordering-key":"Zoë''s \"注文\" 100%","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.346964+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('due', '', 'orders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704026964351,"x-acemq-id":"due","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 12:49:24.352605+00', NULL, 0, NULL, NULL, '2023-12-31 12:49:24.352605+00');
INSERT INTO public.ordered_outbox VALUES ('cancelled', '', 'orders', '{"id":"cancelled","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":3280823364353,"x-acemq-id":"cancelled","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2073-12-18 11:49:24.359977+00', NULL, 0, NULL, NULL, '2073-12-18 11:49:24.359977+00');
INSERT INTO public.ordered_outbox VALUES ('other', '', 'orders', '{"id":"other","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"gift":true,"rank":-7,"tenant":"Zoë","x-acemq-attempt":1,"x-acemq-correlation":"checkout","x-acemq-first-seen":1704023364361,"x-acemq-id":"other","x-acemq-ordering-key":"order-2","x-acemq-origin":"shop@vm","x-acemq-type":"OrderPlaced","x-acemq-version":3}', '2023-12-31 11:49:24.371198+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.ordered_outbox VALUES ('hourly@2023-12-31T12:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"hourly@2023-12-31T12:00:00Z","x-acemq-first-seen":1704024000000,"x-acemq-id":"hourly@2023-12-31T12:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2023-12-31 12:00:00+00', NULL, 0, NULL, NULL, '2023-12-31 12:00:00+00');
INSERT INTO public.ordered_outbox VALUES ('rarely@2069-12-07T00:00:00Z', '', 'jobs', '{"id":"job","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"rarely@2069-12-07T00:00:00Z","x-acemq-first-seen":3153600000000,"x-acemq-id":"rarely@2069-12-07T00:00:00Z","x-acemq-origin":"shop@vm","x-acemq-type":"jobs","x-acemq-version":1}', '2069-12-07 00:00:00+00', NULL, 0, NULL, NULL, '2069-12-07 00:00:00+00');
INSERT INTO public.timer_outbox VALUES ('due.458a4770df2b51b57769.00000000022488326524783032', '', 'reminders', '{"id":"due","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"e3d7d256-1e68-4b00-bf3a-009acc73385f","x-acemq-first-seen":1704026964492,"x-acemq-id":"due.458a4770df2b51b57769.00000000022488326524783032","x-acemq-origin":"shop@vm","x-acemq-timer":"due","x-acemq-type":"reminders","x-acemq-version":1}', '2023-12-31 12:49:24.51759+00', NULL, 0, NULL, NULL, '2023-12-31 12:49:24.51759+00');
INSERT INTO public.timer_outbox VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000015157133043514874', '', 'reminders', '{"id":"Zoë''s \"注文\" 100%","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"822dc44b-4a0c-4ae9-bbbc-3b53f9052688","x-acemq-first-seen":3280823364523,"x-acemq-id":"Zo__s______100_.2256b30d41333c819a0c.00000000015157133043514874","x-acemq-origin":"shop@vm","x-acemq-timer":"Zoë''s \"注文\" 100%","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-18 11:49:24.532119+00', NULL, 0, NULL, NULL, '2073-12-18 11:49:24.532119+00');
INSERT INTO public.timer_outbox VALUES ('order-2.3d5e3106cd72ba03fede.00000000016089886754875452', '', 'reminders', '{"id":"order-2","cents":-9007199254740993,"note":"Zoë''s \"注文\" 📦"}', 'utf-8', 'application/json', '{"x-acemq-attempt":1,"x-acemq-correlation":"96a5d5b5-15df-4413-ab93-19c0d64dbf6a","x-acemq-first-seen":3280823364539,"x-acemq-id":"order-2.3d5e3106cd72ba03fede.00000000016089886754875452","x-acemq-origin":"shop@vm","x-acemq-timer":"order-2","x-acemq-type":"reminders","x-acemq-version":1}', '2073-12-18 11:49:24.551485+00', NULL, 0, NULL, NULL, '2073-12-18 11:49:24.551485+00');
INSERT INTO public.typed_inbox VALUES ('payments/order.paid', 'CONFIRMED', 'type:order.paid', '2023-12-31 11:49:23.604023+00', '2073-12-18 11:49:23.604023+00');
INSERT INTO public.typed_inbox VALUES ('payments/注文.paid', 'CONFIRMED', 'type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54', '2023-12-31 11:49:23.609119+00', '2073-12-18 11:49:23.60912+00');
INSERT INTO public.visit_outbox VALUES ('39a9b672-7b8a-4b9b-8376-7addab316573', '', 'rooms', '"Lima"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"visit/unanswered","x-acemq-first-seen":1704023364919,"x-acemq-id":"39a9b672-7b8a-4b9b-8376-7addab316573","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-31 11:49:24.949383+00', NULL, 0, NULL, NULL, NULL);
INSERT INTO public.visit_outbox VALUES ('61c6f40d-7462-4eeb-97a4-837a5e590803', '', 'rooms', '"Lima"', 'utf-8', 'application/json', '{"acemq-saga-step":"room","x-acemq-attempt":1,"x-acemq-correlation":"visit/unanswered","x-acemq-first-seen":1704023365113,"x-acemq-id":"61c6f40d-7462-4eeb-97a4-837a5e590803","x-acemq-origin":"shop@vm","x-acemq-type":"rooms","x-acemq-version":1}', '2023-12-31 11:49:25.121805+00', NULL, 0, NULL, NULL, NULL);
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
ALTER TABLE ONLY public.visit_outbox
    ADD CONSTRAINT visit_outbox_pkey PRIMARY KEY (id);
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
CREATE INDEX visit_outbox_due ON public.visit_outbox USING btree (published_at, created_at, id) WHERE ((published_at IS NULL) AND (attempts < 10));
CREATE INDEX visit_outbox_pending ON public.visit_outbox USING btree (published_at, created_at);
