# The stored app. It has the manifest keys that 0.5.0 adds to those of ../v4. The API adds its PostgreSQL.
resources: {redis: {type: redis}}
x-service: &service {build: ., port: 8080, scale: 1, termination: {grace: 1}}
services:
  web: {<<: *service, resources: [redis]}
  files: {<<: *service, singleton: true, volumes: [/data], keepFiles: [/app.db]}
  sized: {<<: *service, singleton: true, volumes: [/data], volumeSizes: {/data: 16Mi}, fillVolumes: []}
