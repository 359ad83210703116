CREATE TABLE `stamped_outbox` (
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
  KEY `stamped_outbox_pending` (`published_at`,`created_at`),
  KEY `stamped_outbox_due` (`due_10`,`created_at`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `stamped_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('labelled','','stamped','{\"id\":\"labelled\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1799533248713,\"x-acemq-id\":\"labelled\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2077-01-01 00:00:00.000003',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `stamped_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('opened','','stamped','{\"id\":\"opened\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1799533248738,\"x-acemq-id\":\"opened\",\"x-acemq-ordering-key\":\"order-2\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2027-01-09 22:20:48.744965',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `stamped_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('packed','','stamped','{\"id\":\"packed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1799533248713,\"x-acemq-id\":\"packed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2077-01-01 00:00:00.000002',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `stamped_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('paid','','stamped','{\"id\":\"paid\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1799533248696,\"x-acemq-id\":\"paid\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2077-01-01 00:00:00.000001',NULL,0,NULL,NULL,NULL,1);
INSERT INTO `stamped_outbox` (`id`, `exchange_name`, `routing_key`, `body`, `body_encoding`, `content_type`, `headers`, `created_at`, `published_at`, `attempts`, `last_error`, `locked_by`, `locked_until`, `due_10`) VALUES ('placed','','stamped','{\"id\":\"placed\",\"cents\":-9007199254740993,\"note\":\"Zoë\'s \\\"注文\\\" 📦\"}','utf-8','application/json','{\"gift\":true,\"rank\":-7,\"tenant\":\"Zoë\",\"x-acemq-attempt\":1,\"x-acemq-correlation\":\"checkout\",\"x-acemq-first-seen\":1799533248680,\"x-acemq-id\":\"placed\",\"x-acemq-ordering-key\":\"Zoë\'s \\\"注文\\\" 100%\",\"x-acemq-origin\":\"shop@vm\",\"x-acemq-type\":\"OrderPlaced\",\"x-acemq-version\":3}','2027-01-09 22:20:48.689525',NULL,0,NULL,NULL,NULL,1);
CREATE TABLE `stamped_outbox_keys` (
  `id` varchar(255) NOT NULL,
  `stamp` datetime(6) NOT NULL,
  PRIMARY KEY (`id`),
  KEY `stamped_outbox_keys_stamp` (`stamp`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `stamped_outbox_keys` VALUES ('order-2','2027-01-09 22:20:48.744965');
INSERT INTO `stamped_outbox_keys` VALUES ('Zoë\'s \"注文\" 100%','2077-01-01 00:00:00.000003');
CREATE TABLE `limits_inbox` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `limits_inbox_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `limits_inbox` VALUES ('acemq.rate-limit/Zoë\'s \"注文\" 100%','LIMIT',NULL,'2027-01-09 22:20:48.781407','2076-12-27 22:20:48.782123');
INSERT INTO `limits_inbox` VALUES ('acemq.rate-limit/de6cdd0800cb58ab29127998609591022566882464560a9aa8335e582703e80b','LIMIT',NULL,'2027-01-09 22:20:48.888180','2076-12-27 22:20:48.888180');
INSERT INTO `limits_inbox` VALUES ('acemq.rate-limit/idle','LIMIT',NULL,'2027-01-09 22:20:48.891960','2027-01-09 22:20:48.911960');
