# Every form of every supported key, at least once.
environment:
  - HOST
  - EMPTY=
  - URL=https://${HOST}/?a=b
labels:
  team: platform
services:
  web:
    build:
      path: ./web
      manifest: Dockerfile.web
      args:
        - COMMIT
        - MODE=fast=1
      command: make web
    command: bin/web --port ${PORT}
    port: 3000
    domain: ${HOST}, *.example.org
    health:
      path: /health
      interval: 2
      port: 3000
    liveness:
      path: /alive
      grace: 3
      failureThreshold: 5
    startupProbe:
      path: /started
      interval: 1
      failure: 30
    scale:
      count: 2-6
      cpu: 250
      memory: 512
      limit:
        cpu: 1000
      targets:
        cpu: 70
        requests: 3000
        concurrency: 20
      autoscale:
        cpu: {threshold: 70}
        memory: 80
        cooldownPeriod: 120
        pollingInterval: 30
    deployment:
      minimum: 75
      maximum: 150
    initContainer:
      command: bin/migrate
    lifecycle:
      preStop: sleep 1
      postStart: [bin/announce, up]
    termination:
      grace: 45
    drain: 10
    timeout: 120
    sticky: true
    environment:
      - "*"
      - LOCAL=1
    nodeSelectorLabels:
      disk: ssd
    nodeAffinityLabels:
      - weight: 10
        label: zone
        value: a
    privileged: false
    volumes: []
    test: make test
    tls:
      redirect: false
    annotations:
      - example.org/note=1
  api:
    command: [bin/api, --verbose]
    port: grpc:50051
    internal: true
    health:
      disable: true
    startupProbe:
      tcpSocketPort: '50051'
    scale: 2
  metrics:
    command: bin/metrics
    agent: true
    init: false
  scheduler:
    command: bin/scheduler
    singleton: true
    scale:
      count: 1
