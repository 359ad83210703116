CREATE TABLE `acemq_idempotency` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `acemq_idempotency_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_idempotency` VALUES ('abandoned','CLAIMED','vm:1077:0a42aa/455bb74b210f42e1a980','2023-12-26 11:11:57.320098','2023-12-26 11:16:57.320098');
INSERT INTO `acemq_idempotency` VALUES ('orders/handled','CONFIRMED',NULL,'2023-12-26 11:11:57.298130','2073-12-13 11:11:57.298130');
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
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('3261a1e8-ef58-4bea-b39a-e58ce95ddc33','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/waiting\",\"x-acemq-first-seen\":1703589118186,\"x-acemq-id\":\"3261a1e8-ef58-4bea-b39a-e58ce95ddc33\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-26 11:11:58.186619',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('8f522a37-98a9-4388-9981-c614d9438f7e','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/completed\",\"x-acemq-first-seen\":1703589117987,\"x-acemq-id\":\"8f522a37-98a9-4388-9981-c614d9438f7e\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-26 11:11:57.987849',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('avro','','avro','AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om','base64','application/vnd.acemq.avro','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117867,\"x-acemq-id\":\"avro\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.871467',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('claimed','','orders','{\"id\":\"claimed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117677,\"x-acemq-id\":\"claimed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.677208',NULL,0,NULL,'vm:1077:ad9fd6/80be5c6ccb8a43cdafcc','2023-12-26 12:11:57.680809',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('encrypted','','secret','rgEHZml4dHVyZa9ZU/wld2cBu+Q4/V0vXl5y3+v0qZHbcEgMpMoXouolQXLoFob8g+hMdP77aXE9O9oewzOGP6xyyaDeVjjiYtx9WcFA/6s/kzdx6T2sIWpjtDzTnexhbYYhFY12jo8hfLXo1pSTcESP','base64','application/vnd.acemq.encrypted','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117865,\"x-acemq-id\":\"encrypted\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.865507',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('failed','','orders','{\"id\":\"failed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117836,\"x-acemq-id\":\"failed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.836945',NULL,1,'unroutable',NULL,'2023-12-26 12:11:57.849311',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('published','','orders','{\"id\":\"published\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117482,\"x-acemq-id\":\"published\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.482564','2023-12-26 11:11:57.668789',0,NULL,NULL,NULL,NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('stuck','','orders','{\"id\":\"stuck\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117684,\"x-acemq-id\":\"stuck\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.684230',NULL,10,'unroutable',NULL,'2023-12-26 11:11:57.827101',NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('waiting','','orders','{\"id\":\"waiting\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703589117858,\"x-acemq-id\":\"waiting\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-26 11:11:57.858757',NULL,0,NULL,NULL,NULL,1);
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
INSERT INTO `acemq_saga` VALUES ('trip/compensating','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589118109372,\"ended_at\":1703589118109419},\"undo\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703589118111734,\"ended_at\":1703589118117318}},{\"name\":\"payment\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"card declined\",\"first_at\":1703589118109420,\"ended_at\":1703589118111734}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":1}',5,0,NULL,'2023-12-26 12:11:58.110903',NULL,'2023-12-26 11:11:58.089752','2023-12-26 11:11:58.110903');
INSERT INTO `acemq_saga` VALUES ('trip/completed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPLETED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589117985089,\"ended_at\":1703589117985133}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589117985133,\"ended_at\":1703589117990374}},{\"name\":\"room\",\"stage\":\"done\",\"made\":\"101\",\"action\":{\"begun\":1,\"first_at\":1703589117990376,\"ended_at\":1703589118046200}}]}',6,0,NULL,NULL,NULL,'2023-12-26 11:11:57.934546','2023-12-26 11:11:58.054568');
INSERT INTO `acemq_saga` VALUES ('trip/crashed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589118257302,\"ended_at\":1703589118257407}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"under_way\":true,\"first_at\":1703589118257409}},{\"name\":\"room\",\"stage\":\"pending\"}]}',3,0,'vm:1077:11339d/af5f3ddc6027436c8a8b','2023-12-26 11:12:58.252575',NULL,'2023-12-26 11:11:58.236554','2023-12-26 11:11:58.252575');
INSERT INTO `acemq_saga` VALUES ('trip/new','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"pending\"},{\"name\":\"payment\",\"stage\":\"pending\"},{\"name\":\"room\",\"stage\":\"pending\"}]}',1,0,'vm:1077:11339d/462bf7d6d2bb4295a0ae','2023-12-26 11:11:58.278168',NULL,'2023-12-26 11:11:58.278168','2023-12-26 11:11:58.278168');
INSERT INTO `acemq_saga` VALUES ('trip/retrying','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589118135769,\"ended_at\":1703589118135822}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703589118135822,\"ended_at\":1703589118148562}},{\"name\":\"room\",\"stage\":\"pending\"}]}',4,0,NULL,'2023-12-26 12:11:58.141074',NULL,'2023-12-26 11:11:58.118021','2023-12-26 11:11:58.141074');
INSERT INTO `acemq_saga` VALUES ('trip/waiting','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589118173544,\"ended_at\":1703589118173587}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703589118173588,\"ended_at\":1703589118183140}},{\"name\":\"room\",\"stage\":\"waiting\",\"action\":{\"begun\":1,\"first_at\":1703589118183142}}]}',5,0,NULL,'2073-12-13 11:11:58.187681',NULL,'2023-12-26 11:11:58.162312','2023-12-26 11:11:58.187681');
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
INSERT INTO `acemq_schema_registry` VALUES (1,'d9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"}]}','2023-12-26 11:11:57.397150');
INSERT INTO `acemq_schema_registry` VALUES (2,'266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"},{\"name\":\"cents\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\"}]}','2023-12-26 11:11:57.403156');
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
INSERT INTO `acemq_stream_checkpoint` VALUES ('events','audit',4999999999,'2023-12-26 11:11:57.349229');
