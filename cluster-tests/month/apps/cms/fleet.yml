resources:
  database: {type: postgres}
services:
  web:
    build: .
    port: 8000
    resources: [database]
release: {service: web, command: python3 manage.py migrate -v 0}
