environment:
  - STAGE=prod
  - NOTE=none
resources:
  database:
    type: postgres
    options: {durable: true}
  queue:
    type: redis
release: {service: api, command: python3 migrate.py}
services:
  web:
    build: .
    command: python3 web.py
    port: 8000
    health: /up
    links: [api]
    scale: 2
  api:
    build: .
    command: python3 api.py
    port: 8000
    health: /up
    internal: true
    resources: [database, queue]
    scale: 2
  worker:
    build: .
    command: python3 worker.py
    resources: [database, queue]
    volumes: ["receipts:/receipts"]
    stateful: false     # the old and the new worker can share the volume
    scale: 1
timers:
  tally: {schedule: "* * * * *", service: api, command: python3 tally.py}
