CREATE TABLE `acemq_idempotency` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `acemq_idempotency_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_idempotency` VALUES ('abandoned','CLAIMED','vm:22274:da9f52/b610c8bb250d4b6cb3d0','2023-12-28 12:33:48.463687','2023-12-28 12:38:48.463687');
INSERT INTO `acemq_idempotency` VALUES ('orders/handled','CONFIRMED',NULL,'2023-12-28 12:33:48.452840','2073-12-15 12:33:48.452840');
CREATE TABLE `acemq_outbox` (
  `id` varchar(64) NOT NULL,
  `exchange_name` varchar(255) NOT NULL,
  `routing_key` varchar(255) NOT NULL,
  `body` longtext NOT NULL,
  `body_encoding` varchar(16) NOT NULL,
  `content_type` varchar(255) NOT NULL,
  `headers` longtext NOT NULL,
  `created_at` datetime(6) NOT NULL,
  `published_at` datetime(6) DEFAULT NULL,
  `attempts` int(11) NOT NULL DEFAULT 0,
  `last_error` varchar(1000) DEFAULT NULL,
  `locked_by` varchar(64) DEFAULT NULL,
  `locked_until` datetime(6) DEFAULT NULL,
  `due_10` tinyint(4) GENERATED ALWAYS AS (if(`published_at` is null and `attempts` < 10,1,NULL)) STORED INVISIBLE,
  PRIMARY KEY (`id`),
  KEY `acemq_outbox_pending` (`published_at`,`created_at`),
  KEY `acemq_outbox_due` (`due_10`,`created_at`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('4a54f380-67c2-489e-aa2a-88334624ad45','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/completed\",\"x-acemq-first-seen\":1703766829637,\"x-acemq-id\":\"4a54f380-67c2-489e-aa2a-88334624ad45\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-28 12:33:49.653133',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('70cf5925-183c-4b21-96c1-ffe392a95878','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/waiting\",\"x-acemq-first-seen\":1703766829949,\"x-acemq-id\":\"70cf5925-183c-4b21-96c1-ffe392a95878\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-28 12:33:49.968037',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('avro','','avro','AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om','base64','application/vnd.acemq.avro','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828989,\"x-acemq-id\":\"avro\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.994558',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('claimed','','orders','{\"id\":\"claimed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828741,\"x-acemq-id\":\"claimed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.744376',NULL,0,NULL,'vm:22274:10b86b/786e698ae1d74cccb674','2023-12-28 13:33:48.753729',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('encrypted','','secret','rgEHZml4dHVyZWG90eEHEr3qUhMHmVM12LqHT8T2CtInzQE4OWy0wU1ZVxx/riImfH9qi8ctZhypUNM1wIjTQVp+LU3p94F/JVfgoWJTgkjPy6rOTcjh7sKhl6z4RAY+sWuTnAlyk+C78nKOdGgtWdKM','base64','application/vnd.acemq.encrypted','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828980,\"x-acemq-id\":\"encrypted\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.984102',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('failed','','orders','{\"id\":\"failed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828938,\"x-acemq-id\":\"failed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.940929',NULL,1,'unroutable',NULL,'2023-12-28 13:33:48.959059',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('published','','orders','{\"id\":\"published\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828704,\"x-acemq-id\":\"published\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.708378','2023-12-28 12:33:48.737207',0,NULL,NULL,NULL,NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('stuck','','orders','{\"id\":\"stuck\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828756,\"x-acemq-id\":\"stuck\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.763876',NULL,10,'unroutable',NULL,'2023-12-28 12:33:48.935785',NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('waiting','','orders','{\"id\":\"waiting\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766828967,\"x-acemq-id\":\"waiting\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:48.975321',NULL,0,NULL,NULL,NULL,1);
CREATE TABLE `acemq_saga` (
  `instance` varchar(255) NOT NULL,
  `saga` varchar(100) NOT NULL,
  `steps` varchar(64) NOT NULL,
  `status` varchar(16) NOT NULL,
  `state` longtext NOT NULL,
  `version` bigint(20) NOT NULL,
  `claims` bigint(20) NOT NULL,
  `locked_by` varchar(64) DEFAULT NULL,
  `due_at` datetime(6) DEFAULT NULL,
  `deadline_at` datetime(6) DEFAULT NULL,
  `created_at` datetime(6) NOT NULL,
  `updated_at` datetime(6) NOT NULL,
  PRIMARY KEY (`instance`),
  KEY `acemq_saga_due` (`saga`,`steps`,`due_at`),
  KEY `acemq_saga_status` (`status`,`updated_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_saga` VALUES ('trip/compensating','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829768746,\"ended_at\":1703766829768820},\"undo\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703766829782961,\"ended_at\":1703766829796118}},{\"name\":\"payment\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"card declined\",\"first_at\":1703766829768821,\"ended_at\":1703766829782961}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":1}',5,0,NULL,'2023-12-28 13:33:49.780553',NULL,'2023-12-28 12:33:49.724043','2023-12-28 12:33:49.780553');
INSERT INTO `acemq_saga` VALUES ('trip/completed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPLETED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829640079,\"ended_at\":1703766829640177}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829640179,\"ended_at\":1703766829648424}},{\"name\":\"room\",\"stage\":\"done\",\"made\":\"101\",\"action\":{\"begun\":1,\"first_at\":1703766829648428,\"ended_at\":1703766829679772}}]}',6,0,NULL,NULL,NULL,'2023-12-28 12:33:49.583406','2023-12-28 12:33:49.684342');
INSERT INTO `acemq_saga` VALUES ('trip/crashed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766830054681,\"ended_at\":1703766830054755}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"under_way\":true,\"first_at\":1703766830054757}},{\"name\":\"room\",\"stage\":\"pending\"}]}',3,0,'vm:22274:e492fc/e734c192a1c0455aa6f2','2023-12-28 12:34:50.032137',NULL,'2023-12-28 12:33:49.980550','2023-12-28 12:33:50.032137');
INSERT INTO `acemq_saga` VALUES ('trip/new','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"pending\"},{\"name\":\"payment\",\"stage\":\"pending\"},{\"name\":\"room\",\"stage\":\"pending\"}]}',1,0,'vm:22274:e492fc/234a1d72610a426a822f','2023-12-28 12:33:50.062655',NULL,'2023-12-28 12:33:50.062655','2023-12-28 12:33:50.062655');
INSERT INTO `acemq_saga` VALUES ('trip/retrying','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829873724,\"ended_at\":1703766829873801}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703766829873803,\"ended_at\":1703766829895639}},{\"name\":\"room\",\"stage\":\"pending\"}]}',4,0,NULL,'2023-12-28 13:33:49.876624',NULL,'2023-12-28 12:33:49.810259','2023-12-28 12:33:49.876624');
INSERT INTO `acemq_saga` VALUES ('trip/waiting','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829937027,\"ended_at\":1703766829937121}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703766829937123,\"ended_at\":1703766829942351}},{\"name\":\"room\",\"stage\":\"waiting\",\"action\":{\"begun\":1,\"first_at\":1703766829942355}}]}',5,0,NULL,'2073-12-15 12:33:49.962921',NULL,'2023-12-28 12:33:49.897632','2023-12-28 12:33:49.962921');
CREATE TABLE `acemq_schema_registry` (
  `id` int(11) NOT NULL,
  `fingerprint` varchar(64) NOT NULL,
  `format` varchar(32) NOT NULL,
  `subject` varchar(255) NOT NULL,
  `definition` longtext NOT NULL,
  `registered_at` datetime(6) NOT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `acemq_schema_registry_fingerprint` (`fingerprint`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_schema_registry` VALUES (1,'d9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"}]}','2023-12-28 12:33:48.631562');
INSERT INTO `acemq_schema_registry` VALUES (2,'266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"},{\"name\":\"cents\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\"}]}','2023-12-28 12:33:48.648945');
CREATE TABLE `acemq_schema_registry_seq` (
  `only_row` int(11) NOT NULL,
  `last_id` int(11) NOT NULL,
  PRIMARY KEY (`only_row`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_schema_registry_seq` VALUES (1,2);
CREATE TABLE `acemq_stream_checkpoint` (
  `stream_name` varchar(255) NOT NULL,
  `reader_name` varchar(255) NOT NULL,
  `last_offset` bigint(20) NOT NULL,
  `saved_at` datetime(6) NOT NULL,
  PRIMARY KEY (`stream_name`,`reader_name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_stream_checkpoint` VALUES ('events','audit',4999999999,'2023-12-28 12:33:48.527036');
CREATE TABLE `ordered_outbox` (
  `id` varchar(64) NOT NULL,
  `exchange_name` varchar(255) NOT NULL,
  `routing_key` varchar(255) NOT NULL,
  `body` longtext NOT NULL,
  `body_encoding` varchar(16) NOT NULL,
  `content_type` varchar(255) NOT NULL,
  `headers` longtext NOT NULL,
  `created_at` datetime(6) NOT NULL,
  `published_at` datetime(6) DEFAULT NULL,
  `attempts` int(11) NOT NULL DEFAULT 0,
  `last_error` varchar(1000) DEFAULT NULL,
  `locked_by` varchar(64) DEFAULT NULL,
  `locked_until` datetime(6) DEFAULT NULL,
  `due_10` tinyint(4) GENERATED ALWAYS AS (if(`published_at` is null and `attempts` < 10,1,NULL)) STORED INVISIBLE,
  PRIMARY KEY (`id`),
  KEY `ordered_outbox_pending` (`published_at`,`created_at`),
  KEY `ordered_outbox_due` (`due_10`,`created_at`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('cancelled','','orders','{\"id\":\"cancelled\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":3280566829342,\"x-acemq-id\":\"cancelled\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2073-12-15 12:33:49.351276',NULL,0,NULL,NULL,'2073-12-15 12:33:49.351276',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due','','orders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703770429330,\"x-acemq-id\":\"due\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 13:33:49.335086',NULL,0,NULL,NULL,'2023-12-28 13:33:49.335086',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('hourly@2023-12-28T13:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"hourly@2023-12-28T13:00:00Z\",\"x-acemq-first-seen\":1703768400000,\"x-acemq-id\":\"hourly@2023-12-28T13:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2023-12-28 13:00:00.000000',NULL,0,NULL,NULL,'2023-12-28 13:00:00.000000',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('other','','orders','{\"id\":\"other\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766829355,\"x-acemq-id\":\"other\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:49.360110',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('paid','','orders','{\"id\":\"paid\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766829325,\"x-acemq-id\":\"paid\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:49.327114',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('placed','','orders','{\"id\":\"placed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703766829070,\"x-acemq-id\":\"placed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-28 12:33:49.073263',NULL,10,'unroutable',NULL,'2023-12-28 12:33:49.312299',NULL);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('rarely@2069-12-07T00:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"rarely@2069-12-07T00:00:00Z\",\"x-acemq-first-seen\":3153600000000,\"x-acemq-id\":\"rarely@2069-12-07T00:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2069-12-07 00:00:00.000000',NULL,0,NULL,NULL,'2069-12-07 00:00:00.000000',1);
