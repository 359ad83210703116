PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE IF NOT EXISTS "failures_inbox" (message_id VARCHAR(255) NOT NULL PRIMARY KEY, state VARCHAR(16) NOT NULL, claimed_by VARCHAR(64), recorded_at TIMESTAMP NOT NULL, expires_at TIMESTAMP NOT NULL);
INSERT INTO failures_inbox VALUES('refunds.failures/failed','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:07.924000','2076-12-23 11:17:07.924000');
INSERT INTO failures_inbox VALUES('refunds.failures/failed/refunds.dlq/1/1799143200123','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:07.955000','2076-12-23 11:17:07.955000');
INSERT INTO failures_inbox VALUES('refunds.failures/last_fe61cc875e9d4426937ab159b3f6daf5','CONFIRMED','type:OrderPlaced','2027-01-05 11:17:07.968000','2076-12-23 11:17:07.968000');
CREATE INDEX "failures_inbox_expiry" ON "failures_inbox" (expires_at);
COMMIT;
