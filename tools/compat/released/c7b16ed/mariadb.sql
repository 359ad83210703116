CREATE TABLE `acemq_idempotency` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `acemq_idempotency_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_idempotency` VALUES ('abandoned','CLAIMED','vm:6808:70a927/eca44722703148ab805d','2023-12-29 07:03:20.331343','2023-12-29 07:08:20.331343');
INSERT INTO `acemq_idempotency` VALUES ('orders/handled','CONFIRMED',NULL,'2023-12-29 07:03:20.315858','2073-12-16 07:03:20.315858');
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
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('316a25d6-a9c5-49b9-aac5-dfcdca3f24fa','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/waiting\",\"x-acemq-first-seen\":1703833402194,\"x-acemq-id\":\"316a25d6-a9c5-49b9-aac5-dfcdca3f24fa\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-29 07:03:22.201230',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('3e5dcbfc-cca1-43ff-878a-d3dfbda8faf3','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/completed\",\"x-acemq-first-seen\":1703833401920,\"x-acemq-id\":\"3e5dcbfc-cca1-43ff-878a-d3dfbda8faf3\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-29 07:03:21.940380',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('avro','','avro','AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om','base64','application/vnd.acemq.avro','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833401018,\"x-acemq-id\":\"avro\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:21.032166',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('claimed','','orders','{\"id\":\"claimed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833400734,\"x-acemq-id\":\"claimed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:20.740837',NULL,0,NULL,'vm:6808:018daa/fc0ba897183a42b98cb5','2023-12-29 08:03:20.752615',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('encrypted','','secret','rgEHZml4dHVyZeAfEEYbFBpCUAeedl/kyrFE4v8H9mLiHnHdz+YspFsAEFgsLhjHtxgeS6V/ZzbJj+4vL+Xjn63aUZ1QejtRtvO3APSfYEwFyHzCcMA3XfCKP+ofWI4aoKZnsKxi37+8V8lTO26LLj3Q','base64','application/vnd.acemq.encrypted','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833401008,\"x-acemq-id\":\"encrypted\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:21.013704',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('failed','','orders','{\"id\":\"failed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833400959,\"x-acemq-id\":\"failed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:20.962868',NULL,1,'unroutable',NULL,'2023-12-29 08:03:20.986383',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('published','','orders','{\"id\":\"published\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833400676,\"x-acemq-id\":\"published\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:20.681719','2023-12-29 07:03:20.723492',0,NULL,NULL,NULL,NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('stuck','','orders','{\"id\":\"stuck\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833400762,\"x-acemq-id\":\"stuck\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:20.763939',NULL,10,'unroutable',NULL,'2023-12-29 07:03:20.955818',NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('waiting','','orders','{\"id\":\"waiting\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833400994,\"x-acemq-id\":\"waiting\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:20.999160',NULL,0,NULL,NULL,NULL,1);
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
INSERT INTO `acemq_saga` VALUES ('charge/doubtful','charge','7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735','RUNNING','{\"input\":\"100\",\"steps\":[{\"name\":\"card\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"in_doubt\":true,\"reason\":\"504\",\"first_at\":1703833401707548,\"ended_at\":1703833401707607}}]}',3,0,NULL,'2023-12-29 08:03:21.782897',NULL,'2023-12-29 07:03:21.679836','2023-12-29 07:03:21.782897');
INSERT INTO `acemq_saga` VALUES ('trip/compensating','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833402042633,\"ended_at\":1703833402042713},\"undo\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703833402054576,\"ended_at\":1703833402062106}},{\"name\":\"payment\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"card declined\",\"first_at\":1703833402042714,\"ended_at\":1703833402054576}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":1}',5,0,NULL,'2023-12-29 08:03:22.066383',NULL,'2023-12-29 07:03:22.006974','2023-12-29 07:03:22.066383');
INSERT INTO `acemq_saga` VALUES ('trip/completed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPLETED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833401891410,\"ended_at\":1703833401891478}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833401891480,\"ended_at\":1703833401902328}},{\"name\":\"room\",\"stage\":\"done\",\"made\":\"101\",\"action\":{\"begun\":1,\"first_at\":1703833401902330,\"ended_at\":1703833401959557}}]}',6,0,NULL,NULL,NULL,'2023-12-29 07:03:21.847120','2023-12-29 07:03:21.964725');
INSERT INTO `acemq_saga` VALUES ('trip/crashed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833402259944,\"ended_at\":1703833402260025}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"under_way\":true,\"first_at\":1703833402260026}},{\"name\":\"room\",\"stage\":\"pending\"}]}',3,0,'vm:6808:4ef0f1/e2aa05323839499abaee','2023-12-29 07:04:22.268540',NULL,'2023-12-29 07:03:22.220849','2023-12-29 07:03:22.268540');
INSERT INTO `acemq_saga` VALUES ('trip/new','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"pending\"},{\"name\":\"payment\",\"stage\":\"pending\"},{\"name\":\"room\",\"stage\":\"pending\"}]}',1,0,'vm:6808:4ef0f1/b4d4df7d8c62490fb53d','2023-12-29 07:03:22.280853',NULL,'2023-12-29 07:03:22.280853','2023-12-29 07:03:22.280853');
INSERT INTO `acemq_saga` VALUES ('trip/retrying','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833402096276,\"ended_at\":1703833402096376}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1703833402096377,\"ended_at\":1703833402108993}},{\"name\":\"room\",\"stage\":\"pending\"}]}',4,0,NULL,'2023-12-29 08:03:22.114446',NULL,'2023-12-29 07:03:22.078106','2023-12-29 07:03:22.114446');
INSERT INTO `acemq_saga` VALUES ('trip/waiting','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833402158287,\"ended_at\":1703833402158412}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1703833402158414,\"ended_at\":1703833402174648}},{\"name\":\"room\",\"stage\":\"waiting\",\"action\":{\"begun\":1,\"first_at\":1703833402174651}}]}',5,0,NULL,'2073-12-16 07:03:22.196916',NULL,'2023-12-29 07:03:22.137858','2023-12-29 07:03:22.196916');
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
INSERT INTO `acemq_schema_registry` VALUES (1,'d9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"}]}','2023-12-29 07:03:20.581114');
INSERT INTO `acemq_schema_registry` VALUES (2,'266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"},{\"name\":\"cents\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\"}]}','2023-12-29 07:03:20.602895');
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
INSERT INTO `acemq_stream_checkpoint` VALUES ('events','audit',4999999999,'2023-12-29 07:03:20.419187');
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
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('cancelled','','orders','{\"id\":\"cancelled\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":3280633401378,\"x-acemq-id\":\"cancelled\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2073-12-16 07:03:21.381850',NULL,0,NULL,NULL,'2073-12-16 07:03:21.381850',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due','','orders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703837001369,\"x-acemq-id\":\"due\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 08:03:21.375203',NULL,0,NULL,NULL,'2023-12-29 08:03:21.375203',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('hourly@2023-12-29T08:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"hourly@2023-12-29T08:00:00Z\",\"x-acemq-first-seen\":1703836800000,\"x-acemq-id\":\"hourly@2023-12-29T08:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2023-12-29 08:00:00.000000',NULL,0,NULL,NULL,'2023-12-29 08:00:00.000000',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('other','','orders','{\"id\":\"other\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833401384,\"x-acemq-id\":\"other\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:21.387360',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('paid','','orders','{\"id\":\"paid\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833401354,\"x-acemq-id\":\"paid\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:21.367008',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('placed','','orders','{\"id\":\"placed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1703833401089,\"x-acemq-id\":\"placed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-29 07:03:21.092300',NULL,10,'unroutable',NULL,'2023-12-29 07:03:21.350354',NULL);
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
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000015201116659962752','','reminders','{\"id\":\"Zoë\'s \\\"注文\\\" 100%\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"069dcb11-f0ab-4415-a76d-5bf9522f0fa8\",\"x-acemq-first-seen\":3280633401562,\"x-acemq-id\":\"Zo__s______100_.2256b30d41333c819a0c.00000000015201116659962752\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-16 07:03:21.583245',NULL,0,NULL,NULL,'2073-12-16 07:03:21.583245',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due.458a4770df2b51b57769.00000000023618995346194599','','reminders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"dcc49e2e-0c4a-46a1-8f91-42fb9f0cbe05\",\"x-acemq-first-seen\":1703837001526,\"x-acemq-id\":\"due.458a4770df2b51b57769.00000000023618995346194599\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"due\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2023-12-29 08:03:21.547635',NULL,0,NULL,NULL,'2023-12-29 08:03:21.547635',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('order-2.3d5e3106cd72ba03fede.00000000015291956078766505','','reminders','{\"id\":\"order-2\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"edbaa117-1b4e-4039-a1f6-624beb4a227e\",\"x-acemq-first-seen\":3280633401586,\"x-acemq-id\":\"order-2.3d5e3106cd72ba03fede.00000000015291956078766505\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"order-2\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-16 07:03:21.600130',NULL,0,NULL,NULL,'2073-12-16 07:03:21.600130',1);
