CREATE TABLE `acemq_idempotency` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `acemq_idempotency_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `acemq_idempotency` VALUES ('abandoned','CLAIMED','vm:26830:35f383/879948c9e8a44655a6fc','2023-12-31 11:49:26.196847','2023-12-31 11:54:26.196847');
INSERT INTO `acemq_idempotency` VALUES ('orders/handled','CONFIRMED','type:orders','2023-12-31 11:49:26.175193','2073-12-18 11:49:26.175193');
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
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('6f5b4898-dad7-4182-9742-d3c43a76f526','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/waiting\",\"x-acemq-first-seen\":1704023368075,\"x-acemq-id\":\"6f5b4898-dad7-4182-9742-d3c43a76f526\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-31 11:49:28.077450',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('905a45e6-1aff-41be-a308-7e5f8c4dd674','','rooms','\"pay(book(Lima))\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"trip/completed\",\"x-acemq-first-seen\":1704023367851,\"x-acemq-id\":\"905a45e6-1aff-41be-a308-7e5f8c4dd674\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-31 11:49:27.882456',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('avro','','avro','AAAAAAIIYXZyb4GAgICAgIAgKFpvw6sncyAi5rOo5paHIiDwn5Om','base64','application/vnd.acemq.avro','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366639,\"x-acemq-id\":\"avro\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.644931',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('claimed','','orders','{\"id\":\"claimed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366513,\"x-acemq-id\":\"claimed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.514237',NULL,0,NULL,'vm:26830:6da98b/67e704238c3642448dc9','2023-12-31 12:49:26.517364',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('encrypted','','secret','rgEHZml4dHVyZUMtKSdh69SOFx5UJ2XLUvhnCcmD2V/LqBUE4aHOHRvVvP9gxOU9dwJdvbTvObeNxkiZlke1aAIR9dlZbJmzKJOjTuHq/cOljUDeplpO5le/IJFIlwFLHv0PN63SYPqJoTunKBP9ImDA','base64','application/vnd.acemq.encrypted','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366636,\"x-acemq-id\":\"encrypted\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.637691',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('failed','','orders','{\"id\":\"failed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366624,\"x-acemq-id\":\"failed\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.625127',NULL,1,'unroutable',NULL,'2023-12-31 12:49:26.632263',1);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('published','','orders','{\"id\":\"published\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366495,\"x-acemq-id\":\"published\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.496294','2023-12-31 11:49:26.512115',0,NULL,NULL,NULL,NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('stuck','','orders','{\"id\":\"stuck\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366520,\"x-acemq-id\":\"stuck\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.523567',NULL,10,'unroutable',NULL,'2023-12-31 11:49:26.623699',NULL);
INSERT INTO `acemq_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('waiting','','orders','{\"id\":\"waiting\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366635,\"x-acemq-id\":\"waiting\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.635773',NULL,0,NULL,NULL,NULL,1);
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
INSERT INTO `acemq_saga` VALUES ('charge/doubtful','charge','7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735','RUNNING','{\"input\":\"100\",\"steps\":[{\"name\":\"card\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"in_doubt\":true,\"reason\":\"504\",\"first_at\":1704023366957765,\"ended_at\":1704023366957819}}]}',3,0,NULL,'2023-12-31 12:49:26.959678',NULL,'2023-12-31 11:49:26.941087','2023-12-31 11:49:26.959678');
INSERT INTO `acemq_saga` VALUES ('charge/stranded','charge','7601c66b1dc4b93a5e2fb80fb4a85567ec25e5b7114ecbeec59e8e4552f2f735','RUNNING','{\"stranded\":\"the stored value does not match the input type of step \\\"card\\\": cannot read the body as JSON: invalid type: integer, expected a boolean at line 1 column 3\",\"input\":\"100\",\"steps\":[{\"name\":\"card\",\"stage\":\"pending\"}]}',3,0,NULL,'2023-12-31 11:49:28.019084',NULL,'2023-12-31 11:49:26.979397','2023-12-31 11:49:27.019084');
INSERT INTO `acemq_saga` VALUES ('trip/compensating','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367948014,\"ended_at\":1704023367948073},\"undo\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1704023367955581,\"ended_at\":1704023367964570}},{\"name\":\"payment\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"card declined\",\"first_at\":1704023367948074,\"ended_at\":1704023367955581}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":1}',5,0,NULL,'2023-12-31 12:49:27.978002',NULL,'2023-12-31 11:49:27.941278','2023-12-31 11:49:27.978002');
INSERT INTO `acemq_saga` VALUES ('trip/completed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','COMPLETED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367833374,\"ended_at\":1704023367833439}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367833440,\"ended_at\":1704023367840867}},{\"name\":\"room\",\"stage\":\"done\",\"made\":\"101\",\"action\":{\"begun\":1,\"first_at\":1704023367840870,\"ended_at\":1704023367903955}}]}',6,0,NULL,NULL,NULL,'2023-12-31 11:49:27.810424','2023-12-31 11:49:27.911335');
INSERT INTO `acemq_saga` VALUES ('trip/crashed','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023368121652,\"ended_at\":1704023368121715}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"under_way\":true,\"first_at\":1704023368121716}},{\"name\":\"room\",\"stage\":\"pending\"}]}',3,0,'vm:26830:9c1884/1b55ffd8c52a4d26b2de','2023-12-31 11:50:28.122786',NULL,'2023-12-31 11:49:28.099146','2023-12-31 11:49:28.122786');
INSERT INTO `acemq_saga` VALUES ('trip/new','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"pending\"},{\"name\":\"payment\",\"stage\":\"pending\"},{\"name\":\"room\",\"stage\":\"pending\"}]}',1,0,'vm:26830:9c1884/13c6c955ef6f4a378949','2023-12-31 11:49:28.139446',NULL,'2023-12-31 11:49:28.139446','2023-12-31 11:49:28.139446');
INSERT INTO `acemq_saga` VALUES ('trip/retrying','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','RUNNING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023368026374,\"ended_at\":1704023368026455}},{\"name\":\"payment\",\"stage\":\"pending\",\"action\":{\"begun\":1,\"failed\":1,\"reason\":\"unavailable\",\"first_at\":1704023368026457,\"ended_at\":1704023368034894}},{\"name\":\"room\",\"stage\":\"pending\"}]}',4,0,NULL,'2023-12-31 12:49:28.036328',NULL,'2023-12-31 11:49:28.015738','2023-12-31 11:49:28.036328');
INSERT INTO `acemq_saga` VALUES ('trip/waiting','trip','a33d713b598228bb86b19e170ceb408fb36729996a3d34e2a5b038d93ba62530','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"flight\",\"stage\":\"done\",\"made\":\"\\\"book(Lima)\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023368059545,\"ended_at\":1704023368059603}},{\"name\":\"payment\",\"stage\":\"done\",\"made\":\"\\\"pay(book(Lima))\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023368059604,\"ended_at\":1704023368065407}},{\"name\":\"room\",\"stage\":\"waiting\",\"action\":{\"begun\":1,\"first_at\":1704023368065409}}]}',5,0,NULL,'2073-12-18 11:49:28.076384',NULL,'2023-12-31 11:49:28.049314','2023-12-31 11:49:28.076384');
INSERT INTO `acemq_saga` VALUES ('visit/abandoned','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"resolved\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367692037,\"ended_at\":1704023367699194},\"note\":\"by phone\"},{\"name\":\"charge\",\"stage\":\"resolved\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367699196,\"ended_at\":1704023367707363},\"note\":\"by phone\"},{\"name\":\"approved\",\"stage\":\"resolved\",\"action\":{\"begun\":0,\"fatal\":true,\"reason\":\"the instance was abandoned\"},\"note\":\"by phone\",\"wait\":{\"until\":3280823367713053}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":2,\"abandoned\":true}',6,0,NULL,NULL,NULL,'2023-12-31 11:49:27.686046','2023-12-31 11:49:27.794860');
INSERT INTO `acemq_saga` VALUES ('visit/cancelled','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367637762,\"ended_at\":1704023367643683}},{\"name\":\"charge\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367643686,\"ended_at\":1704023367648568}},{\"name\":\"approved\",\"stage\":\"failed\",\"action\":{\"begun\":0,\"failed\":1,\"fatal\":true,\"reason\":\"cancelled: the guest asked\",\"ended_at\":1704023367751259},\"wait\":{\"until\":3280823367665117}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":2}',6,0,NULL,'2023-12-31 11:49:27.755438',NULL,'2023-12-31 11:49:27.615400','2023-12-31 11:49:27.755438');
INSERT INTO `acemq_saga` VALUES ('visit/notified','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367556336,\"ended_at\":1704023367560163}},{\"name\":\"charge\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367560166,\"ended_at\":1704023367579953}},{\"name\":\"approved\",\"stage\":\"pending\",\"wait\":{\"until\":3280823367588751,\"notified\":1}},{\"name\":\"room\",\"stage\":\"pending\"}]}',6,0,NULL,'2023-12-31 11:49:27.745468',NULL,'2023-12-31 11:49:27.553031','2023-12-31 11:49:27.745468');
INSERT INTO `acemq_saga` VALUES ('visit/timed-out','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367107187,\"ended_at\":1704023367117606},\"undo\":{\"begun\":1,\"first_at\":1704023367439405,\"ended_at\":1704023367448641}},{\"name\":\"charge\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367117609,\"ended_at\":1704023367129815},\"undo\":{\"begun\":1,\"first_at\":1704023367428414,\"ended_at\":1704023367439402}},{\"name\":\"approved\",\"stage\":\"failed\",\"action\":{\"begun\":1,\"failed\":1,\"fatal\":true,\"reason\":\"the wait timed out\",\"first_at\":1704023367427531,\"ended_at\":1704023367428414},\"wait\":{\"until\":1704023367138682}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":2,\"skipped\":{\"secs\":1576800000,\"nanos\":0}}',10,0,NULL,NULL,NULL,'2023-12-31 11:49:27.087399','2023-12-31 11:49:27.455941');
INSERT INTO `acemq_saga` VALUES ('visit/unanswered','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367191468,\"ended_at\":1704023367192172},\"undo\":{\"begun\":1,\"first_at\":1704023367465514,\"ended_at\":1704023367480568}},{\"name\":\"charge\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367192174,\"ended_at\":1704023367196862},\"undo\":{\"begun\":1,\"first_at\":1704023367433675,\"ended_at\":1704023367465510}},{\"name\":\"approved\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367196864,\"ended_at\":1704023367214886},\"wait\":{}},{\"name\":\"room\",\"stage\":\"undone\",\"action\":{\"begun\":1,\"failed\":1,\"in_doubt\":true,\"reason\":\"no reply arrived within 438000h\",\"first_at\":1704023367214890,\"ended_at\":1704023367428781},\"undo\":{\"begun\":1,\"first_at\":1704023367428781,\"ended_at\":1704023367433661}}],\"failed\":3,\"skipped\":{\"secs\":1576800000,\"nanos\":0}}',12,0,NULL,NULL,NULL,'2023-12-31 11:49:27.173434','2023-12-31 11:49:27.482074');
INSERT INTO `acemq_saga` VALUES ('visit/undone','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367274211,\"ended_at\":1704023367274735},\"undo\":{\"begun\":1,\"first_at\":1704023367348968,\"ended_at\":1704023367374575}},{\"name\":\"charge\",\"stage\":\"undone\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367274737,\"ended_at\":1704023367282979},\"undo\":{\"begun\":1,\"first_at\":1704023367348888,\"ended_at\":1704023367348967}},{\"name\":\"approved\",\"stage\":\"failed\",\"action\":{\"begun\":0,\"failed\":1,\"fatal\":true,\"reason\":\"cancelled: the guest asked\",\"ended_at\":1704023367331186},\"wait\":{\"until\":3280823367291928}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":2}',9,0,NULL,NULL,NULL,'2023-12-31 11:49:27.260904','2023-12-31 11:49:27.382511');
INSERT INTO `acemq_saga` VALUES ('visit/unstarted','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','COMPENSATED','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"failed\",\"action\":{\"begun\":0,\"failed\":1,\"fatal\":true,\"reason\":\"cancelled: the guest asked\",\"ended_at\":1704023367767421}},{\"name\":\"charge\",\"stage\":\"pending\"},{\"name\":\"approved\",\"stage\":\"pending\",\"wait\":{}},{\"name\":\"room\",\"stage\":\"pending\"}],\"failed\":0}',2,0,NULL,NULL,NULL,'2023-12-31 11:49:27.757319','2023-12-31 11:49:27.772207');
INSERT INTO `acemq_saga` VALUES ('visit/waiting','visit','8a6a77f38e3db39866df27b92ac34fe5f9554af74a8104388827868b1a3689d5','WAITING','{\"input\":\"\\\"Lima\\\"\",\"steps\":[{\"name\":\"hold\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367515938,\"ended_at\":1704023367520191}},{\"name\":\"charge\",\"stage\":\"done\",\"made\":\"\\\"Lima\\\"\",\"action\":{\"begun\":1,\"first_at\":1704023367520193,\"ended_at\":1704023367524882}},{\"name\":\"approved\",\"stage\":\"pending\",\"wait\":{\"until\":3280823367527535}},{\"name\":\"room\",\"stage\":\"pending\"}]}',5,0,NULL,'2073-12-18 11:49:27.546268',NULL,'2023-12-31 11:49:27.503528','2023-12-31 11:49:27.547075');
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
INSERT INTO `acemq_schema_registry` VALUES (1,'d9886daa7e7f18a6b744d373633cd5bc6f5872e219faf5ed6818b01baefad468','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"}]}','2023-12-31 11:49:26.448550');
INSERT INTO `acemq_schema_registry` VALUES (2,'266fe7a06b4c3b9d0d94decbea165263a08bfe3e6c194e101429b7481eb6ff98','avro','Order','{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"string\"},{\"name\":\"cents\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\"}]}','2023-12-31 11:49:26.453273');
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
INSERT INTO `acemq_stream_checkpoint` VALUES ('events','audit',4999999999,'2023-12-31 11:49:26.251398');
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
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('cancelled','','orders','{\"id\":\"cancelled\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":3280823366791,\"x-acemq-id\":\"cancelled\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2073-12-18 11:49:26.792264',NULL,0,NULL,NULL,'2073-12-18 11:49:26.792264',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due','','orders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704026966786,\"x-acemq-id\":\"due\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 12:49:26.787588',NULL,0,NULL,NULL,'2023-12-31 12:49:26.787588',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('hourly@2023-12-31T12:00:00Z','','jobs','{\"id\":\"job\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"hourly@2023-12-31T12:00:00Z\",\"x-acemq-first-seen\":1704024000000,\"x-acemq-id\":\"hourly@2023-12-31T12:00:00Z\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"jobs\",\"x-acemq-version\":1}','2023-12-31 12:00:00.000000',NULL,0,NULL,NULL,'2023-12-31 12:00:00.000000',1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('other','','orders','{\"id\":\"other\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366793,\"x-acemq-id\":\"other\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.794144',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('paid','','orders','{\"id\":\"paid\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366785,\"x-acemq-id\":\"paid\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.786045',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `ordered_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('placed','','orders','{\"id\":\"placed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1704023366689,\"x-acemq-id\":\"placed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2023-12-31 11:49:26.690672',NULL,10,'unroutable',NULL,'2023-12-31 11:49:26.783730',NULL);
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
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('Zo__s______100_.2256b30d41333c819a0c.00000000018797823147978538','','reminders','{\"id\":\"Zoë\'s \\\"注文\\\" 100%\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"4c58f0eb-ec2d-4bba-9409-2e4ec9319f48\",\"x-acemq-first-seen\":3280823366878,\"x-acemq-id\":\"Zo__s______100_.2256b30d41333c819a0c.00000000018797823147978538\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-18 11:49:26.882215',NULL,0,NULL,NULL,'2073-12-18 11:49:26.882215',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('due.458a4770df2b51b57769.00000000025753403986259632','','reminders','{\"id\":\"due\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"d51be73c-b084-4eab-a3de-2fb527065df9\",\"x-acemq-first-seen\":1704026966864,\"x-acemq-id\":\"due.458a4770df2b51b57769.00000000025753403986259632\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"due\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2023-12-31 12:49:26.871074',NULL,0,NULL,NULL,'2023-12-31 12:49:26.871074',1);
INSERT INTO `timer_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('order-2.3d5e3106cd72ba03fede.00000000019774804714013414','','reminders','{\"id\":\"order-2\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"0a22a3d8-087b-45a9-9a4b-8dc8fbea455a\",\"x-acemq-first-seen\":3280823366884,\"x-acemq-id\":\"order-2.3d5e3106cd72ba03fede.00000000019774804714013414\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-timer\":\"order-2\",\"x-acemq-type\":\"reminders\",\"x-acemq-version\":1}','2073-12-18 11:49:26.889790',NULL,0,NULL,NULL,'2073-12-18 11:49:26.889790',1);
CREATE TABLE `typed_inbox` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `typed_inbox_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `typed_inbox` VALUES ('payments/order.paid','CONFIRMED','type:order.paid','2023-12-31 11:49:26.344654','2073-12-18 11:49:26.344654');
INSERT INTO `typed_inbox` VALUES ('payments/注文.paid','CONFIRMED','type:34976aa2b88caf9f4eb74eeaa98affaa1af75356a27738fce6f2dfa1d54','2023-12-31 11:49:26.361365','2073-12-18 11:49:26.361365');
CREATE TABLE `visit_outbox` (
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
  KEY `visit_outbox_pending` (`published_at`,`created_at`),
  KEY `visit_outbox_due` (`due_10`,`created_at`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `visit_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('43e89235-3d81-4d05-9c1c-c7f044e372e5','','rooms','\"Lima\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"visit/unanswered\",\"x-acemq-first-seen\":1704023367434,\"x-acemq-id\":\"43e89235-3d81-4d05-9c1c-c7f044e372e5\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-31 11:49:27.456750',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `visit_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('4ba14893-1f4f-4d3a-9110-3eeb23f2b31b','','rooms','\"Lima\"','utf-8','application/json','{\"acemq-saga-step\":\"room\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"visit/unanswered\",\"x-acemq-first-seen\":1704023367219,\"x-acemq-id\":\"4ba14893-1f4f-4d3a-9110-3eeb23f2b31b\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"rooms\",\"x-acemq-version\":1}','2023-12-31 11:49:27.244275',NULL,0,NULL,NULL,NULL,1);
