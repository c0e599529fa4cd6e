x-app: &app
  build: .
  init: true
  restart: always
  environment:
    STAGE: ${STAGE:-prod}
    NOTE: ${NOTE:-none}
    API_URL: http://api:8000
    DATABASE_URL: postgres://orders:${DATABASE_PASSWORD:?}@database/orders
    QUEUE_URL: redis://queue

services:
  web:
    <<: *app
    command: python3 web.py
    ports: ["8000"]
    deploy: {replicas: 2}
    depends_on:
      api: {condition: service_healthy}

  api:
    <<: *app
    command: python3 api.py
    deploy: {replicas: 2}
    healthcheck: {test: "wget -q -O /dev/null http://127.0.0.1:8000/up", interval: 5s}
    depends_on: &stores
      migrate: {condition: service_completed_successfully}
      queue: {condition: service_started}

  worker:
    <<: *app
    command: python3 worker.py
    volumes: ["receipts:/receipts"]
    depends_on: *stores

  migrate:
    <<: *app
    command: python3 migrate.py
    restart: "no"
    depends_on:
      database: {condition: service_healthy}

  database:
    image: postgres:17
    restart: always
    environment:
      POSTGRES_USER: orders
      POSTGRES_DB: orders
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD:?}
    volumes: ["database:/var/lib/postgresql/data"]
    healthcheck: {test: "pg_isready -h 127.0.0.1 -U orders", interval: 5s}

  queue:
    image: redis:7.2
    restart: always
    command: redis-server --appendonly yes --appendfsync always --protected-mode no
    volumes: ["queue:/data"]

volumes:
  database:
  queue:
  receipts:

x-fleet:
  generate: [DATABASE_PASSWORD]
  timers:
    tally: {schedule: "* * * * *", service: api, command: python3 tally.py}
