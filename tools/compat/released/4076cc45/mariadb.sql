CREATE TABLE `acemq_idempotency` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `acemq_idempotency_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_idempotency` VALUES ('abandoned','CLAIMED','vm:30179:5e57cd/f8aba69181ef41e3ae49','2023-12-30 22:24:30.073130','2023-12-30 22:29:30.073130');
INSERT INTO `acemq_idempotency` VALUES ('orders/handled','CONFIRMED','type:orders','2023-12-30 22:24:30.049164','2073-12-17 22:24:30.049164');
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
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('1391f277-634e-42d4-b3df-ae3ba64b55d5','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/completed\",\"x-acemq-first-seen\":1703975071103,\"x-acemq-id\":\"1391f277-634e-42d4-b3df-ae3ba64b55d5\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-30 22:24:31.112084',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('avro','','avro','AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om','base64','application/vnd.acemq.avro','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070504,\"x-acemq-id\":\"avro\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.509412',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('b1ac7030-0bde-491d-bd1d-52c6130035ee','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/waiting\",\"x-acemq-first-seen\":1703975071254,\"x-acemq-id\":\"b1ac7030-0bde-491d-bd1d-52c6130035ee\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-30 22:24:31.260537',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('claimed','','orders','{\"id\":\"claimed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070320,\"x-acemq-id\":\"claimed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.330366',NULL,0,NULL,'vm:30179:32e6b5/6163d4fd3fef4b6484f4','2023-12-30 23:24:30.335620',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('encrypted','','secret','rgEHZml4dHVyZfnKaOfEeEaLiEngW4EJ2ZxSaChqBAs+w/LMP7rw2GGTj16J4Y8mZjHZ7Js3MggYFm0vSpu4NXEbWFJMr5KJnhoQT3SJrczo4zYLoLGCVzN/ousHAQJBsPEWT9IMvS71A2Ase2kRMqD5','base64','application/vnd.acemq.encrypted','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070497,\"x-acemq-id\":\"encrypted\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.502669',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('failed','','orders','{\"id\":\"failed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070467,\"x-acemq-id\":\"failed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.469451',NULL,1,'unroutable',NULL,'2023-12-30 23:24:30.486707',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('published','','orders','{\"id\":\"published\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070300,\"x-acemq-id\":\"published\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.302312','2023-12-30 22:24:30.319607',0,NULL,NULL,NULL,NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('stuck','','orders','{\"id\":\"stuck\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070347,\"x-acemq-id\":\"stuck\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.347873',NULL,10,'unroutable',NULL,'2023-12-30 22:24:30.462324',NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('waiting','','orders','{\"id\":\"waiting\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070490,\"x-acemq-id\":\"waiting\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.493657',NULL,0,NULL,NULL,NULL,1);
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
INSERT INTO `acemq_saga` VALUES ('charge/doubtful','charge','7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735','RUNNING','{\"input\":\"100\",\"steps\":[{\"name\":\"card\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"in_doubt\":true,\"reason\":\"504\",\"first_at\":1703975070952105,\"ended_at\":1703975070952155}}]}',3,0,NULL,'2023-12-30 23:24:30.954859',NULL,'2023-12-30 22:24:30.923532','2023-12-30 22:24:30.954859');
INSERT INTO `acemq_saga` VALUES ('charge/stranded','charge','7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735','RUNNING','{\"stranded\":\"the stored value does not match the input type of step \\\"card\\\": cannot read the body as JSON: invalid type: integer, expected a boolean at line 1 column 3\",\"input\":\"100\",\"steps\":[{\"name\":\"card\",\"stage\":\"pending\"}]}',3,0,NULL,'2023-12-30 22:24:32.056796',NULL,'2023-12-30 22:24:30.994041','2023-12-30 22:24:31.056796');
INSERT INTO `acemq_saga` VALUES ('trip/compensating','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071174826,\"ended_at\":1703975071174878},\"undo\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703975071176158,\"ended_at\":1703975071181119}},{\"name\":\"payment\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"card declined\",\"first_at\":1703975071174879,\"ended_at\":1703975071176158}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":1}',5,0,NULL,'2023-12-30 23:24:31.184650',NULL,'2023-12-30 22:24:31.162862','2023-12-30 22:24:31.184650');
INSERT INTO `acemq_saga` VALUES ('trip/completed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPLETED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071093634,\"ended_at\":1703975071093687}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071093688,\"ended_at\":1703975071097669}},{\"name\":\"room\",\"stage\":\"done\",\"made\":\"101\",\"action\":{\"begun\":1,\"first_at\":1703975071097670,\"ended_at\":1703975071134781}}]}',6,0,NULL,NULL,NULL,'2023-12-30 22:24:31.078462','2023-12-30 22:24:31.138139');
INSERT INTO `acemq_saga` VALUES ('trip/crashed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071278225,\"ended_at\":1703975071278275}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"under_way\":true,\"first_at\":1703975071278276}},{\"name\":\"room\",\"stage\":\"pending\"}]}',3,0,'vm:30179:d02806/998debaac56e4978ac10','2023-12-30 22:25:31.279944',NULL,'2023-12-30 22:24:31.268048','2023-12-30 22:24:31.279944');
INSERT INTO `acemq_saga` VALUES ('trip/new','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"pending\"},{\"name\":\"payment\",\"stage\":\"pending\"},{\"name\":\"room\",\"stage\":\"pending\"}]}',1,0,'vm:30179:d02806/a4cf3ece6e554763b2bf','2023-12-30 22:24:31.300016',NULL,'2023-12-30 22:24:31.300016','2023-12-30 22:24:31.300016');
INSERT INTO `acemq_saga` VALUES ('trip/retrying','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071219930,\"ended_at\":1703975071219985}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703975071219986,\"ended_at\":1703975071222066}},{\"name\":\"room\",\"stage\":\"pending\"}]}',4,0,NULL,'2023-12-30 23:24:31.223167',NULL,'2023-12-30 22:24:31.201968','2023-12-30 22:24:31.223167');
INSERT INTO `acemq_saga` VALUES ('trip/waiting','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071246327,\"ended_at\":1703975071246381}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703975071246382,\"ended_at\":1703975071250942}},{\"name\":\"room\",\"stage\":\"waiting\",\"action\":{\"begun\":1,\"first_at\":1703975071250944}}]}',5,0,NULL,'2073-12-17 22:24:31.259887',NULL,'2023-12-30 22:24:31.236223','2023-12-30 22:24:31.259887');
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
INSERT INTO `acemq_schema_registry` VALUES (1,'d9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"}]}','2023-12-30 22:24:30.255425');
INSERT INTO `acemq_schema_registry` VALUES (2,'266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"},{\"name\":\"cents\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\"}]}','2023-12-30 22:24:30.266066');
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
INSERT INTO `acemq_stream_checkpoint` VALUES ('events','audit',4999999999,'2023-12-30 22:24:30.107646');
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
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('cancelled','','orders','{\"id\":\"cancelled\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":3280775070723,\"x-acemq-id\":\"cancelled\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2073-12-17 22:24:30.726359',NULL,0,NULL,NULL,'2073-12-17 22:24:30.726359',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due','','orders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703978670718,\"x-acemq-id\":\"due\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 23:24:30.721080',NULL,0,NULL,NULL,'2023-12-30 23:24:30.721080',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('hourly@2023-12-30T23:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"hourly@2023-12-30T23:00:00Z\",\"x-acemq-first-seen\":1703977200000,\"x-acemq-id\":\"hourly@2023-12-30T23:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2023-12-30 23:00:00.000000',NULL,0,NULL,NULL,'2023-12-30 23:00:00.000000',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('other','','orders','{\"id\":\"other\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070747,\"x-acemq-id\":\"other\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.750553',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('paid','','orders','{\"id\":\"paid\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070709,\"x-acemq-id\":\"paid\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.714647',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('placed','','orders','{\"id\":\"placed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703975070535,\"x-acemq-id\":\"placed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-30 22:24:30.535990',NULL,10,'unroutable',NULL,'2023-12-30 22:24:30.708422',NULL);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('rarely@2069-12-07T00:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"rarely@2069-12-07T00:00:00Z\",\"x-acemq-first-seen\":3153600000000,\"x-acemq-id\":\"rarely@2069-12-07T00:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2069-12-07 00:00:00.000000',NULL,0,NULL,NULL,'2069-12-07 00:00:00.000000',1);
CREATE TABLE `timer_outbox` (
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
  KEY `timer_outbox_pending` (`published_at`,`created_at`),
  KEY `timer_outbox_due` (`due_10`,`created_at`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000016662639650448610','','reminders','{\"id\":\"Zoë\'s \\\"注文\\\" 100%\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"3e3fbde4-98e1-4da4-923e-140fce6b8c6f\",\"x-acemq-first-seen\":3280775070852,\"x-acemq-id\":\"Zo__s______100_.2256b30d41333c819a0c.00000000016662639650448610\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-17 22:24:30.861994',NULL,0,NULL,NULL,'2073-12-17 22:24:30.861994',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due.458a4770df2b51b57769.00000000024984733815959348','','reminders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"c3c57d2a-e19f-4304-b19d-21fa8299e524\",\"x-acemq-first-seen\":1703978670827,\"x-acemq-id\":\"due.458a4770df2b51b57769.00000000024984733815959348\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"due\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2023-12-30 23:24:30.848209',NULL,0,NULL,NULL,'2023-12-30 23:24:30.848209',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('order-2.3d5e3106cd72ba03fede.00000000015884070132384308','','reminders','{\"id\":\"order-2\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"8031dad6-23c7-433b-834e-a2c062208187\",\"x-acemq-first-seen\":3280775070865,\"x-acemq-id\":\"order-2.3d5e3106cd72ba03fede.00000000015884070132384308\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"order-2\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-17 22:24:30.872087',NULL,0,NULL,NULL,'2073-12-17 22:24:30.872087',1);
CREATE TABLE `typed_inbox` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `typed_inbox_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `typed_inbox` VALUES ('payments/order.paid','CONFIRMED','type:order.paid','2023-12-30 22:24:30.159469','2073-12-17 22:24:30.159469');
INSERT INTO `typed_inbox` VALUES ('payments/注文.paid','CONFIRMED','type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54','2023-12-30 22:24:30.163506','2073-12-17 22:24:30.163506');
