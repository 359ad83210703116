CREATE TABLE `failures_inbox` (
  `message_id` varchar(255) NOT NULL,
  `state` varchar(16) NOT NULL,
  `claimed_by` varchar(64) DEFAULT NULL,
  `recorded_at` datetime(6) NOT NULL,
  `expires_at` datetime(6) NOT NULL,
  PRIMARY KEY (`message_id`),
  KEY `failures_inbox_expiry` (`expires_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin;
INSERT INTO `failures_inbox` VALUES ('refunds.failures/failed','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:17.430449','2076-12-23 11:17:17.430449');
INSERT INTO `failures_inbox` VALUES ('refunds.failures/failed/refunds.dlq/1/1799143200123','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:17.441426','2076-12-23 11:17:17.441426');
INSERT INTO `failures_inbox` VALUES ('refunds.failures/last_2468470b36854314a48977302cf4dec7','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:17.455420','2076-12-23 11:17:17.455420');
