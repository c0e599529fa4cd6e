# The app whose rollouts are in progress. A frontend of `gated` is healthy once the file of its health check exists.
x-service: &service {build: ., port: 8080, termination: {grace: 1}, volumes: ["gate:/gate"]}
services:
  web: {<<: *service, scale: 2}
  gated: {<<: *service, scale: 2, health: {command: [/server, /version], interval: 1, grace: 3600, retries: 1000}}
