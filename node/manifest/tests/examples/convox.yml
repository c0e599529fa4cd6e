# Keys of Convox that this version parses, but refuses when the release is loaded.
environment:
  - SECRET_KEY
appSettings:
  awsLogs:
    cwRetention: 7
configs:
  - id: settings
resources:
  main:
    type: postgres
    options:
      version: 16
      storage: 20
  cache:
    type: redis
services:
  web:
    build: .
    port: 8080
    resources:
      - main
      - cache
  worker:
    image: ${REGISTRY}/worker:1
    agent:
      enabled: true
      ports:
        - 8125/udp
    ports:
      - 5000
      - port: 5001
        protocol: udp
    port: 7000
    health:
      path: /
      port: 7001
    startupProbe:
      tcpSocketPort: 7001
    grpcHealthEnabled: true
    whitelist: 10.0.0.0/8,192.0.2.0/24
    volumes:
      - /data
    scale:
      count: 1
      gpu: 1
      targets:
        external:
          - {name: queue.length, command: ./length, averageValue: 5}
      autoscale:
        queueDepth: {threshold: 10}
        gpuUtilization: {threshold: 80}
    initContainer:
      image: migrate
      command: ./migrate
timers:
  cleanup:
    command: bin/cleanup
    schedule: "0 3 * * *"
    service: worker
    concurrency: forbid
  report:
    command: bin/report
    schedule: "*/10 * * * *"
    service: worker
    parallelCount: 3
balancers:
  stream:
    service: worker
    ports:
      - 5000:3000
    whitelist:
      - 10.0.0.0/8
