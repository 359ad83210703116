# The servers that the tests share, for machines where ./test --ci cannot install them:
#
#     docker compose --file scripts/compose.yaml up --detach --wait && ./test --ci
name: acemq-test

services:
  rabbitmq:
    image: rabbitmq:3.13
    ports: ["127.0.0.1:5672:5672"]
    healthcheck: &rabbitmq
      test: rabbitmq-diagnostics -q check_port_connectivity
      interval: 2s
      timeout: 30s
      retries: 60

  rabbitmq4:
    image: rabbitmq:4
    ports: ["127.0.0.1:5673:5672"]
    healthcheck: *rabbitmq

  postgres:
    image: postgres:17
    ports: ["127.0.0.1:5432:5432"]
    environment:
      POSTGRES_PASSWORD: acemq_test
    # The user may create databases. A superuser could not test missing privileges.
    configs:
      - source: postgres-user
        target: /docker-entrypoint-initdb.d/user.sql
    healthcheck:
      test: pg_isready --host 127.0.0.1 --username acemq_test
      interval: 2s
      retries: 60

  mariadb:
    image: mariadb:11
    ports: ["127.0.0.1:3306:3306"]
    environment:
      MARIADB_RANDOM_ROOT_PASSWORD: "yes"
    # The user may create databases.
    configs:
      - source: mariadb-user
        target: /docker-entrypoint-initdb.d/user.sql
    healthcheck:
      test: healthcheck.sh --connect --innodb_initialized
      interval: 2s
      retries: 60

configs:
  postgres-user:
    content: |
      CREATE ROLE acemq_test LOGIN CREATEDB PASSWORD 'acemq_test';
      CREATE DATABASE acemq_test OWNER acemq_test;
  mariadb-user:
    content: |
      CREATE DATABASE acemq_test;
      CREATE USER acemq_test IDENTIFIED BY 'acemq_test';
      GRANT ALL ON `acemq\_test%`.* TO acemq_test;
